import config from './process.config.mjs'

/** Process tests that take too long for `npm test`. */
export default { ...config, test: { ...config.test, include: ['test/nightly/*.test.ts'], testTimeout: 600_000 } }
