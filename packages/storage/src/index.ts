export { readAroundBadSectors } from './disk/bad-sectors.js'
export type { Disk, DiskFile, OpenFileOptions } from './disk/disk.js'
export { type CrashRetention, MemoryDisk, type WrittenAt } from './disk/memory-disk.js'
export { OverlayDisk } from './disk/overlay-disk.js'
export type { GroupLog } from './log/group-log.js'
export type { SyncSample } from './log/log-batch-writer.js'
export { MultiRaftLog } from './log/multi-raft-log.js'
export { ChangeLog } from './state/changes/change-log.js'
export { MemoryEngine } from './state/engine/memory-engine.js'
export { OverlayEngine } from './state/engine/overlay-engine.js'
export { ReadBatchSizer } from './state/engine/read-batch-sizer.js'
export { isInterruptedRead, isReadFailure, isTransient, readFailure } from './state/engine/read-failure.js'
export { chunksOf } from './state/engine/read-rows.js'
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
export { ExpiredKeyFinder } from './state/expired-key-finder.js'
export type { FlushControl } from './state/flush/memtable-flusher.js'
export { lowerBound } from './state/memtable/sorted-runs.js'
export { type RepairedRows, repairEngine } from './state/repair-engine.js'
export type { NewReplica, ReplicaState } from './state/replica-catalog.js'
export type { ReplicaRecordStore } from './state/replica-record-store.js'
export { RowCacheBudget } from './state/row-cache/row-cache-budget.js'
export { OutgoingSnapshot } from './state/snapshots/outgoing-snapshot.js'
export type { SnapshotHead } from './state/snapshots/snapshot-codec.js'
export { StagedSnapshot } from './state/snapshots/staged-snapshot.js'
export { SpanSizeEstimator } from './state/span-size-estimator.js'
export { SpanSizeSample } from './state/span-size-sample.js'
export { StateGarbageCollector } from './state/state-garbage-collector.js'
export { STATE_MEMORY_BYTES, StateStore, type StateStoreOptions } from './state/state-store.js'
