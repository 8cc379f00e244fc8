export { RUNNING_TRANSACTIONS, runningIn } from './abandoned-transactions.js'
export { RangeFinder } from './range-finder.js'
export { RangeOperations } from './range-operations.js'
export { AWAIT_SPREAD, MEASUREMENTS_MAX, PRESPLIT, PRESPLIT_WAIT_MS, StoredSpans } from './stored-spans.js'
