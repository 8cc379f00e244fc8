/** Sessions, locks and elections. See the README. */
export { CoordinationClient, LeaseSession } from './coordination-client.js'
export { CoordinationStore, type LockMemory, mayRepeat } from './coordination-store.js'
export { LOCK_VALUE_BYTES_MAX, renewalMs, SESSION_TTL_MS, safeMs } from './limits.js'
export {
  breakLock,
  byToken,
  createEntry,
  holderOf,
  idOf,
  type LockEntry,
  lockHeld,
  lockLost,
  lockUnanswered,
  queuePrefix,
  readEntries,
  readEntry,
  readQueue,
  removeEntry,
  renewEntry,
  tooManyWaiters,
} from './lock-entry.js'
export { LockLease } from './lock-lease.js'
export { LockQueueWatcher } from './lock-queue-watcher.js'
