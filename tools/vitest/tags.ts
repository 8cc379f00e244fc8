/** Only `npm test`, `npm run check` and `npm run test:full` leave out tests with this tag. */
export const TAGS = [{ name: 'nightly', description: 'long, and a shorter test covers the same feature' }]
