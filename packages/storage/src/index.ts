export { readAroundBadSectors } from './disk/bad-sectors.js'
export type { Disk, DiskFile, OpenFileOptions } from './disk/disk.js'
export { type CrashKeeps, MemoryDisk, type WrittenAt } from './disk/memory-disk.js'
export { OverlayDisk } from './disk/overlay-disk.js'
export type { SyncSample } from './log/batch-writer.js'
export type { GroupLog } from './log/group-log.js'
export { RaftLog } from './log/raft-log.js'
export { ChangeLog } from './state/changes/change-log.js'
export { MemoryEngine } from './state/engine/memory-engine.js'
export { OverlayEngine } from './state/engine/overlay-engine.js'
export { isReadFailure, readFailure } from './state/engine/read-failure.js'
export { chunksOf } from './state/engine/read-rows.js'
export { ReadWindow } from './state/engine/read-window.js'
export type {
  BoundedSpan,
  DirectedSpan,
  EngineBatch,
  EngineIterator,
  EngineOwner,
  EngineRow,
  EngineSnapshot,
  LostKeys,
  StateEngine,
} from './state/engine/state-engine.js'
export { SLOW_READS_AT_ONCE, spanOfKey } from './state/engine/state-engine.js'
export { Expiries } from './state/expiries.js'
export type { FlushControl } from './state/flush/flusher.js'
export { type RepairedRows, repairEngine } from './state/repair-engine.js'
export type { NewReplica, ReplicaState } from './state/replica-catalog.js'
export type { ReplicaRecords } from './state/replica-records.js'
export { SizeSample } from './state/size-sample.js'
export { OutgoingSnapshot } from './state/snapshots/outgoing-snapshot.js'
export type { SnapshotHead } from './state/snapshots/snapshot-codec.js'
export { StagedSnapshot } from './state/snapshots/staged-snapshot.js'
export { StateCleaner } from './state/state-cleaner.js'
export { StateSizes } from './state/state-sizes.js'
export { STATE_MEMORY_BYTES, StateStore, type StateStoreOptions } from './state/state-store.js'
