export { RangeFinder } from './range-finder.js'
export { RangeOperations } from './range-operations.js'
export type { RangeHashes } from './range-scrub.js'
export { StoredSpans } from './stored-spans.js'
