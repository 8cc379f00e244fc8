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
  TimestampsReply,
  TimestampsRequest,
  WriteRequest,
  WriteStamp,
} from './range-call.js'
export { FRAME_BYTES_MAX } from './record.js'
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
