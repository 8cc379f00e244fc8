export { type Call, type Caller, type CountBytes, type EtcdBudget, etcdBudgetOf } from './call.js'
export { EtcdError, etcdError, Status, toEtcdError } from './errors.js'
export type { EtcdNode } from './etcd-backend.js'
export { EtcdGateway } from './gateway.js'
export type { ListResponse } from './kv/large-list.js'
export {
  AlarmAction,
  Compare,
  CompareResult,
  CompareTarget,
  Event,
  EventType,
  type KeyRange,
  KeyValue,
  LeaseRequest,
  PutRequest,
  RangeRequest,
  RangeResponse,
  RequestOp,
  Response,
  ResponseOp,
  SortOrder,
  SortTarget,
  TxnRequest,
  TxnResponse,
  WatchCreateRequest,
  WatchFilter,
  WatchRequest,
  WatchResponse,
} from './messages.js'
export {
  attachedRow,
  attachedRows,
  BOOKMARK_ROWS,
  COMPACTED_ROW,
  clientKey,
  ELECTED_ROW,
  encodeNumber,
  FIRST_ROW,
  LEASE_ROWS,
  leaseRow,
  renewedRow,
  storedKey,
} from './rows.js'
export type { WatchSink } from './watch/watch-response-sender.js'
export type { WatchStream } from './watch/watch-stream.js'
export { encodeFrame, GrpcFrameReader } from './wire/grpc-frames.js'
export { parseRequests, toJson } from './wire/json.js'
export { type MessageType, malformed } from './wire/message-type.js'
export { METHODS, type Method } from './wire/methods.js'
export { decode, decodeRequest, encode } from './wire/protobuf.js'
