export { addContention, type Contention, ContentionMeter, noContention } from './contention-meter.js'
export type { AdmissionController } from './dispatch/admission-controller.js'
export { refuseBatch } from './dispatch/refusals.js'
export { IdAllocator } from './id-allocator.js'
export type { Reservation, ReservationPlan } from './interactive/key-reserver.js'
export type { LockWaiter } from './interactive/lock-wait-queues.js'
export { runTransaction, type TransactionCounts, type TransactionHost } from './interactive/run-transaction.js'
export { SortedMap } from './interactive/sorted-map.js'
export {
  type BufferedChange,
  type Isolation,
  type ReadResult,
  type TransactionChange,
  TransactionView,
} from './interactive/transaction-view.js'
export type { ViewedValue, WriteBufferSnapshot } from './interactive/transaction-write-buffer.js'
export { defaultRouterLimits, joiningCountMin, type RouterLimits, routerLimitsWithin } from './limits.js'
export { Router, type RouterOptions, type RouterPutOptions, type RouterWriteOptions } from './router.js'
export type { CountPlan } from './scans/count-span.js'
export type { ValueConsumer } from './scans/get-many.js'
export { type MergedBucketScanPlan, spanOfBuckets } from './scans/merged-bucket-scan.js'
export { SystemTable, type SystemTableDeps, type TableRow, tryParseJson } from './system-table.js'
export type { HeldBy, Watch, WatchEvent, WatchItem, WatchPlan } from './watch.js'
