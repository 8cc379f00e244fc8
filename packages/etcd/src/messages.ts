import { type MessageOf, type MessageType, message } from './wire/message-type.js'

/**
 * The messages of etcd's KV, Watch and Lease services, named and numbered as in its `rpc.proto`.
 * Responses list only the fields that we fill in. As in proto3, a scalar that the client left out
 * is zero or empty. Only messages and members of a `oneof` can be undefined.
 */

const REPEATED = { isRepeated: true } as const
const ONEOF = { isOneof: true } as const
const OPTIONAL = { isOptional: true } as const
const ID = { name: 'ID' }
const TTL = { name: 'TTL' }

/** The server adds the ids of the cluster and the member. */
const ResponseHeader = message({
  clusterId: [1, 'uint64', OPTIONAL],
  memberId: [2, 'uint64', OPTIONAL],
  revision: [3, 'number'],
})
const header = [1, ResponseHeader] as const
export const Empty = message({})
export const Response = message({ header })
export type Response = MessageOf<typeof Response>

export const KeyValue = message({
  key: [1, 'bytes'],
  createRevision: [2, 'number'],
  modRevision: [3, 'number'],
  /** The number of puts since the key was created. */
  version: [4, 'number'],
  value: [5, 'bytes'],
  lease: [6, 'int64'],
})
export type KeyValue = MessageOf<typeof KeyValue>

export interface KeyRange {
  readonly key: Uint8Array
  /** Exclusive. Empty means `key` alone, and a single zero byte means no end. */
  readonly rangeEnd: Uint8Array
}

export const SortOrder = { NONE: 0, ASCEND: 1, DESCEND: 2 } as const
export const SortTarget = { KEY: 0, VERSION: 1, CREATE: 2, MOD: 3, VALUE: 4 } as const

export const RangeRequest = message({
  key: [1, 'bytes'],
  rangeEnd: [2, 'bytes'],
  limit: [3, 'number'],
  revision: [4, 'number'],
  sortOrder: [5, 'number', { names: SortOrder }],
  sortTarget: [6, 'number', { names: SortTarget }],
  serializable: [7, 'bool'],
  keysOnly: [8, 'bool'],
  countOnly: [9, 'bool'],
  minModRevision: [10, 'number'],
  maxModRevision: [11, 'number'],
  minCreateRevision: [12, 'number'],
  maxCreateRevision: [13, 'number'],
})
export type RangeRequest = MessageOf<typeof RangeRequest>

export const RangeResponse = message({
  header,
  kvs: [2, KeyValue, REPEATED],
  more: [3, 'bool'],
  /** All keys in the range, whatever the limit and the filters. */
  count: [4, 'number'],
})
export type RangeResponse = MessageOf<typeof RangeResponse>

export const PutRequest = message({
  key: [1, 'bytes'],
  value: [2, 'bytes'],
  lease: [3, 'int64'],
  prevKv: [4, 'bool'],
  ignoreValue: [5, 'bool'],
  ignoreLease: [6, 'bool'],
})
export type PutRequest = MessageOf<typeof PutRequest>

export const PutResponse = message({ header, prevKv: [2, KeyValue, OPTIONAL] })
export type PutResponse = MessageOf<typeof PutResponse>

export const DeleteRangeRequest = message({
  key: [1, 'bytes'],
  rangeEnd: [2, 'bytes'],
  prevKv: [3, 'bool'],
})
export type DeleteRangeRequest = MessageOf<typeof DeleteRangeRequest>

export const DeleteRangeResponse = message({
  header,
  deleted: [2, 'number'],
  prevKvs: [3, KeyValue, REPEATED],
})
export type DeleteRangeResponse = MessageOf<typeof DeleteRangeResponse>

export const CompareResult = { EQUAL: 0, GREATER: 1, LESS: 2, NOT_EQUAL: 3 } as const
export const CompareTarget = { VERSION: 0, CREATE: 1, MOD: 2, VALUE: 3, LEASE: 4 } as const

/** `target` selects the operand. A missing operand is zero or empty. */
export const Compare = message({
  result: [1, 'number', { names: CompareResult }],
  target: [2, 'number', { names: CompareTarget }],
  key: [3, 'bytes'],
  version: [4, 'number', ONEOF],
  createRevision: [5, 'number', ONEOF],
  modRevision: [6, 'number', ONEOF],
  value: [7, 'bytes', ONEOF],
  lease: [8, 'int64', ONEOF],
  rangeEnd: [64, 'bytes'],
})
export type Compare = MessageOf<typeof Compare>

export const RequestOp = message({
  requestRange: [1, RangeRequest, ONEOF],
  requestPut: [2, PutRequest, ONEOF],
  requestDeleteRange: [3, DeleteRangeRequest, ONEOF],
  requestTxn: [4, (): MessageType<TxnRequest> => TxnRequest, ONEOF],
})
export type RequestOp = MessageOf<typeof RequestOp>

export const ResponseOp = message({
  responseRange: [1, RangeResponse, ONEOF],
  responsePut: [2, PutResponse, ONEOF],
  responseDeleteRange: [3, DeleteRangeResponse, ONEOF],
  responseTxn: [4, (): MessageType<TxnResponse> => TxnResponse, ONEOF],
})
export type ResponseOp = MessageOf<typeof ResponseOp>

export const TxnRequest = message({
  compare: [1, Compare, REPEATED],
  success: [2, RequestOp, REPEATED],
  failure: [3, RequestOp, REPEATED],
})
/** An interface, because a type alias cannot refer to itself through `RequestOp`. */
export interface TxnRequest extends MessageOf<typeof TxnRequest> {}

export const TxnResponse = message({ header, succeeded: [2, 'bool'], responses: [3, ResponseOp, REPEATED] })
export interface TxnResponse extends MessageOf<typeof TxnResponse> {}

export const CompactionRequest = message({ revision: [1, 'number'], physical: [2, 'bool'] })
export type CompactionRequest = MessageOf<typeof CompactionRequest>

export const WatchFilter = { NOPUT: 0, NODELETE: 1 } as const

export const WatchCreateRequest = message({
  key: [1, 'bytes'],
  rangeEnd: [2, 'bytes'],
  startRevision: [3, 'number'],
  progressNotify: [4, 'bool'],
  filters: [5, 'number', { isRepeated: true, names: WatchFilter }],
  prevKv: [6, 'bool'],
  watchId: [7, 'int64'],
  fragment: [8, 'bool'],
})
export type WatchCreateRequest = MessageOf<typeof WatchCreateRequest>

export const WatchRequest = message({
  createRequest: [1, WatchCreateRequest, ONEOF],
  cancelRequest: [2, message({ watchId: [1, 'int64'] }), ONEOF],
  progressRequest: [3, Empty, ONEOF],
})
export type WatchRequest = MessageOf<typeof WatchRequest>

export const EventType = { PUT: 0, DELETE: 1 } as const

export const Event = message({
  type: [1, 'number', { names: EventType }],
  kv: [2, KeyValue],
  prevKv: [3, KeyValue, OPTIONAL],
})
export type Event = MessageOf<typeof Event>

export const WatchResponse = message({
  header,
  watchId: [2, 'int64'],
  created: [3, 'bool'],
  canceled: [4, 'bool'],
  compactRevision: [5, 'number'],
  cancelReason: [6, 'string'],
  fragment: [7, 'bool'],
  events: [11, Event, REPEATED],
})
export type WatchResponse = MessageOf<typeof WatchResponse>

/** The request of `LeaseRevoke` and `LeaseKeepAlive`. */
export const LeaseRequest = message({ id: [1, 'int64', ID] })
export type LeaseRequest = MessageOf<typeof LeaseRequest>

/** Every TTL is in seconds. */
export const LeaseGrantRequest = message({ ttl: [1, 'number', TTL], id: [2, 'int64', ID] })
export type LeaseGrantRequest = MessageOf<typeof LeaseGrantRequest>

/** The response of `LeaseGrant` and `LeaseKeepAlive`. */
export const LeaseResponse = message({ header, id: [2, 'int64', ID], ttl: [3, 'number', TTL] })
export type LeaseResponse = MessageOf<typeof LeaseResponse>

export const LeaseTimeToLiveRequest = message({ id: [1, 'int64', ID], keys: [2, 'bool'] })
export type LeaseTimeToLiveRequest = MessageOf<typeof LeaseTimeToLiveRequest>

export const LeaseTimeToLiveResponse = message({
  header,
  id: [2, 'int64', ID],
  ttl: [3, 'number', TTL],
  grantedTtl: [4, 'number', { name: 'grantedTTL' }],
  keys: [5, 'bytes', REPEATED],
})
export type LeaseTimeToLiveResponse = MessageOf<typeof LeaseTimeToLiveResponse>

export const LeaseLeasesResponse = message({ header, leases: [2, LeaseRequest, REPEATED] })
export type LeaseLeasesResponse = MessageOf<typeof LeaseLeasesResponse>

const Member = message({
  id: [1, 'uint64', ID],
  name: [2, 'string'],
  peerUrls: [3, 'string', { isRepeated: true, name: 'peerURLs' }],
  clientUrls: [4, 'string', { isRepeated: true, name: 'clientURLs' }],
})
export const MemberListRequest = message({ linearizable: [1, 'bool'] })
export const MemberListResponse = message({
  header,
  members: [2, Member, REPEATED],
})
/** It has no Raft term or index, because every range has its own log. */
export const StatusResponse = message({
  header,
  version: [2, 'string'],
  dbSize: [3, 'number', { name: 'dbSize' }],
  leader: [4, 'uint64'],
  dbSizeInUse: [9, 'number', { name: 'dbSizeInUse' }],
})

export const AlarmAction = { GET: 0, ACTIVATE: 1, DEACTIVATE: 2 } as const

export const AlarmRequest = message({
  action: [1, 'number', { names: AlarmAction }],
  memberId: [2, 'uint64', { name: 'memberID' }],
  alarm: [3, 'number', { names: { NONE: 0, NOSPACE: 1, CORRUPT: 2 } }],
})
export const AuthenticateRequest = message({
  name: [1, 'string'],
  password: [2, 'string'],
})
export const AuthenticateResponse = message({ header, token: [2, 'string'] })
export const HealthCheckRequest = message({ service: [1, 'string'] })
export const HealthCheckResponse = message({ status: [1, 'number'] })
