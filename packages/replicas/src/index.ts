export { ELECTIONS_WINDOW_MS } from './elections.js'
export { isMajority, isQuorumOf, isSurelyRemoved, type KnownDescriptor, newestOf } from './membership.js'
export { isAlone, isOutdated, isPartialSplitLog, isRightHalf } from './open-raft-group.js'
export { SyncReads } from './reads/sync-reads.js'
export type { FirstWrite, LogTail } from './recovery-log.js'
export type { Replica, ReplicaObserver, RequestSampler } from './replica.js'
export type { QuarantinedReplica } from './replica-registry.js'
export { Replicas } from './replicas.js'
export {
  defaultReplicasLimits,
  type ReplicaLinks,
  type ReplicasLimits,
} from './replicas-options.js'
export type { IntentReport } from './store/intent-budget.js'
export { SESSIONS_FRACTION } from './store/session-budget.js'
export type { StoreCondition } from './store/store-health.js'
export { defaultStoreLimits, type StoreMonitor, type StoreReport } from './store/store-monitor.js'
export { defaultReserveBytes, type SpaceLevel } from './store/store-space.js'
