export { isQuorumOf, isSurelyRemoved, type KnownDescriptor, newestOf } from './membership.js'
export { isAlone, isOutdated, isRightHalf } from './open-raft-group.js'
export type { ReplyTo } from './proposals.js'
export type { SilencedReplica } from './quarantine.js'
export { Replica } from './replica.js'
export type { ReplicaObserver } from './replica-host.js'
export { Replicas } from './replicas.js'
export {
  defaultReplicasLimits,
  type ReplicaLinks,
  type ReplicasCounts,
  type ReplicasLimits,
  type ReplicasOptions,
} from './replicas-options.js'
export { type RangeReport, reportRange } from './report.js'
export type { RequestSampler } from './request-sampler.js'
export type { StoreCondition } from './store/store-health.js'
export type { SpaceLevel } from './store/store-space.js'
export { defaultStoreLimits, type StoreLimits, type StoreReport } from './store/store-watch.js'
export type { FirstWrite, LogTail } from './succession.js'
