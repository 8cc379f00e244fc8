export { RangeFinder } from './range-finder.js'
export { isUpkeepMethod, RangeUpkeep } from './range-operations.js'
export type { RangeHashes } from './range-scrub.js'
export { OwnSpans, readSpan, StoredSpans } from './stored-spans.js'
