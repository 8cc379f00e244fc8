export { AddedMembers } from './added-members.js'
export { ELECTIONS_WINDOW_MS } from './election-history.js'
export { isMajority, isQuorumOf, isSurelyRemoved, type KnownDescriptor, newestOf } from './membership.js'
export { MultiRaftHost } from './multi-raft-host.js'
export {
  defaultMultiRaftLimits,
  type MultiRaftLimits,
  type ReplicaLinks,
} from './multi-raft-options.js'
export { isAlone, isOutdated, isPartialSplitLog, isRightHalf, isSoleVoter } from './open-raft-group.js'
export { SyncLocalReader } from './reads/sync-local-reader.js'
export type { FirstWrite, LogTail } from './recovery-log.js'
export { ReplayChecker } from './replay-checker.js'
export type { Replica, ReplicaObserver } from './replica.js'
export type { QuarantinedReplica } from './replica-registry.js'
export type { RequestSampler } from './replica-request-handler.js'
export { SalvagedEntries, type SalvagedLog } from './salvaged-entries.js'
export { defaultReserveBytes, type SpaceLevel, WRITES_OF_SNAPSHOT } from './store/disk-space-tracker.js'
export type { IntentReport } from './store/intent-budget.js'
export { SESSIONS_FRACTION } from './store/session-budget.js'
export type { StoreCondition } from './store/store-health.js'
export { defaultStoreLimits, type StoreMonitor, type StoreReport } from './store/store-monitor.js'
