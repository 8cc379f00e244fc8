export {
  type ContractExpectation,
  type ContractTools,
  type EngineUnderTest,
  stateEngineContract,
} from './engine-contract.js'
export type { DueExpiries } from './expiry-index.js'
export type { FlushSample } from './flusher.js'
export { MemoryEngine } from './memory-engine.js'
export type { OutgoingSnapshot } from './outgoing-snapshot.js'
export type { PageLimits, ScanEntry } from './page.js'
export { isReadFailure } from './read-failure.js'
export { type EngineRepair, type RepairedRows, repairEngine } from './repair-engine.js'
export type { NewReplica, ReplicaState } from './replica-catalog.js'
export type { Successor } from './replica-lifecycle.js'
export type { SnapshotHead } from './snapshot-codec.js'
export { SNAPSHOT_REST_MS_MAX } from './snapshots.js'
export type { StagedSnapshot } from './staged-snapshot.js'
export * from './state-engine.js'
export {
  type ScanRequest,
  type ScanResult,
  type StateStats,
  StateStore,
  type StateStoreOptions,
} from './state-store.js'
