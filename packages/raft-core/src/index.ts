export { type LogIndex, type ReplicaId, SeededRandom, type Term } from '@cordillera/base'
export type { ConfChangeRefusal } from './conf-change.js'
export { type ConfChangeStep, type Configuration, changeConfiguration, isJoint, leaveJoint } from './configuration.js'
export {
  decodeEntry,
  ENTRY_HEADER_BYTES,
  type Entry,
  EntryType,
  entryPayload,
  entryProtocol,
  isConfChange,
  matchesHeader,
  sealEntry,
} from './entry.js'
export type { LogReader } from './log-reader.js'
export { MemoryLog } from './memory-log.js'
export type { AppendRequest, Message } from './message.js'
export { defaultRaftLimits } from './options.js'
export { isQuorum } from './quorum.js'
export { type ProposeResult, RaftGroup } from './raft-group.js'
export type { HardState, Ready } from './ready.js'
