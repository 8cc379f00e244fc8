/** Sessions, locks and elections. See the README. */
export { Coordinator, LeaseSession } from './coordinator.js'
export * from './limits.js'
export {
  breakLock,
  byTicket,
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
export { LockQueues } from './lock-queues.js'
export { CoordinationStore, type LockMemory, mayRepeat } from './store.js'
