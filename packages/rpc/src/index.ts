export { type Call, Calls, defineCall, type Infer, parse } from './calls.js'
export type { ClientHandlers } from './client-handlers.js'
export { type PeerHandlers, refusingHandlers } from './peer-handlers.js'
export { PeerLinks } from './peer-links.js'
export type {
  Asker,
  DecidedReply,
  IndexRequest,
  OutcomeRequest,
  RangeReply,
  RangeRequest,
  ReadRequest,
  RefusedReply,
  ScannedReply,
  ScanRequest,
  TimestampPiggyback,
  TimestampsReply,
  TimestampsRequest,
  WriteRequest,
} from './range-call.js'
export { FRAME_BYTES_MAX } from './record.js'
export { DescriptorCache } from './routing/descriptor-cache.js'
export { type LeaderTracker, type NextStep, SILENT_LEADER_MS, stepAfterRefusal } from './routing/leader-tracker.js'
export { type RangeCall, RangeDirectory } from './routing/range-directory.js'
export * as schema from './schema.js'
export type {
  SnapshotCancelled,
  SnapshotChunk,
  SnapshotCredit,
  SnapshotEnded,
  SnapshotMessage,
  SnapshotOffer,
  SnapshotOutcome,
} from './snapshot-message.js'
export { defaultTransportLimits, type TransportLimits } from './sockets/options.js'
export { WebSocketTransport } from './sockets/web-socket-transport.js'
export type { NodeIdentity, Transport, TransportHandlers } from './transport-port.js'
