import * as m from '../messages.js'
import { type MessageType, message } from './message-type.js'

/** The field numbers and paths of etcd's API. Responses list only the fields that we fill in. */

const REPEATED = { isRepeated: true }
const ONEOF = { isOneof: true }
const ID = { name: 'ID' }
const TTL = { name: 'TTL' }

const ResponseHeader = message<m.ResponseHeader & { clusterId: bigint; memberId: bigint }>({
  clusterId: [1, 'uint64'],
  memberId: [2, 'uint64'],
  revision: [3, 'number'],
})
const header = [1, ResponseHeader] as const
const Empty = message<object>({})
const Response = message<m.Response>({ header })

const KeyValue = message<m.KeyValue>({
  key: [1, 'bytes'],
  createRevision: [2, 'number'],
  modRevision: [3, 'number'],
  version: [4, 'number'],
  value: [5, 'bytes'],
  lease: [6, 'int64'],
})
const RangeRequest = message<m.RangeRequest>({
  key: [1, 'bytes'],
  rangeEnd: [2, 'bytes'],
  limit: [3, 'number'],
  revision: [4, 'number'],
  sortOrder: [5, 'number', { names: m.SortOrder }],
  sortTarget: [6, 'number', { names: m.SortTarget }],
  serializable: [7, 'bool'],
  keysOnly: [8, 'bool'],
  countOnly: [9, 'bool'],
  minModRevision: [10, 'number'],
  maxModRevision: [11, 'number'],
  minCreateRevision: [12, 'number'],
  maxCreateRevision: [13, 'number'],
})
const RangeResponse = message<m.RangeResponse>({
  header,
  kvs: [2, KeyValue, REPEATED],
  more: [3, 'bool'],
  count: [4, 'number'],
})
const PutRequest = message<m.PutRequest>({
  key: [1, 'bytes'],
  value: [2, 'bytes'],
  lease: [3, 'int64'],
  prevKv: [4, 'bool'],
  ignoreValue: [5, 'bool'],
  ignoreLease: [6, 'bool'],
})
const PutResponse = message<m.PutResponse>({ header, prevKv: [2, KeyValue] })
const DeleteRangeRequest = message<m.DeleteRangeRequest>({
  key: [1, 'bytes'],
  rangeEnd: [2, 'bytes'],
  prevKv: [3, 'bool'],
})
const DeleteRangeResponse = message<m.DeleteRangeResponse>({
  header,
  deleted: [2, 'number'],
  prevKvs: [3, KeyValue, REPEATED],
})
const Compare = message<m.Compare>({
  result: [1, 'number', { names: m.CompareResult }],
  target: [2, 'number', { names: m.CompareTarget }],
  key: [3, 'bytes'],
  version: [4, 'number', ONEOF],
  createRevision: [5, 'number', ONEOF],
  modRevision: [6, 'number', ONEOF],
  value: [7, 'bytes', ONEOF],
  lease: [8, 'int64', ONEOF],
  rangeEnd: [64, 'bytes'],
})
const RequestOp = message<m.RequestOp>({
  requestRange: [1, RangeRequest, ONEOF],
  requestPut: [2, PutRequest, ONEOF],
  requestDeleteRange: [3, DeleteRangeRequest, ONEOF],
  requestTxn: [4, (): MessageType => TxnRequest, ONEOF],
})
const ResponseOp = message<m.ResponseOp>({
  responseRange: [1, RangeResponse, ONEOF],
  responsePut: [2, PutResponse, ONEOF],
  responseDeleteRange: [3, DeleteRangeResponse, ONEOF],
  responseTxn: [4, (): MessageType => TxnResponse, ONEOF],
})
const TxnRequest = message<m.TxnRequest>({
  compare: [1, Compare, REPEATED],
  success: [2, RequestOp, REPEATED],
  failure: [3, RequestOp, REPEATED],
})
const TxnResponse = message<m.TxnResponse>({ header, succeeded: [2, 'bool'], responses: [3, ResponseOp, REPEATED] })
const CompactionRequest = message<m.CompactionRequest>({ revision: [1, 'number'], physical: [2, 'bool'] })

const WatchCreateRequest = message<m.WatchCreateRequest>({
  key: [1, 'bytes'],
  rangeEnd: [2, 'bytes'],
  startRevision: [3, 'number'],
  progressNotify: [4, 'bool'],
  filters: [5, 'number', { isRepeated: true, names: m.WatchFilter }],
  prevKv: [6, 'bool'],
  watchId: [7, 'int64'],
  fragment: [8, 'bool'],
})
const WatchRequest = message<m.WatchRequest>({
  createRequest: [1, WatchCreateRequest, ONEOF],
  cancelRequest: [2, message({ watchId: [1, 'int64'] }), ONEOF],
  progressRequest: [3, Empty, ONEOF],
})
const Event = message<m.Event>({
  type: [1, 'number', { names: m.EventType }],
  kv: [2, KeyValue],
  prevKv: [3, KeyValue],
})
const WatchResponse = message<m.WatchResponse>({
  header,
  watchId: [2, 'int64'],
  created: [3, 'bool'],
  canceled: [4, 'bool'],
  compactRevision: [5, 'number'],
  cancelReason: [6, 'string'],
  fragment: [7, 'bool'],
  events: [11, Event, REPEATED],
})

const LeaseRequest = message<m.LeaseRequest>({ id: [1, 'int64', ID] })
const LeaseGrantRequest = message<m.LeaseGrantRequest>({ ttl: [1, 'number', TTL], id: [2, 'int64', ID] })
const LeaseResponse = message<m.LeaseResponse>({ header, id: [2, 'int64', ID], ttl: [3, 'number', TTL] })
const LeaseTimeToLiveRequest = message<m.LeaseTimeToLiveRequest>({ id: [1, 'int64', ID], keys: [2, 'bool'] })
const LeaseTimeToLiveResponse = message<m.LeaseTimeToLiveResponse>({
  header,
  id: [2, 'int64', ID],
  ttl: [3, 'number', TTL],
  grantedTtl: [4, 'number', { name: 'grantedTTL' }],
  keys: [5, 'bytes', REPEATED],
})
const LeaseLeasesResponse = message<m.LeaseLeasesResponse>({ header, leases: [2, LeaseRequest, REPEATED] })

const Member = message<m.Member>({
  id: [1, 'uint64', ID],
  name: [2, 'string'],
  peerUrls: [3, 'string', { isRepeated: true, name: 'peerURLs' }],
  clientUrls: [4, 'string', { isRepeated: true, name: 'clientURLs' }],
})
const MemberListRequest = message<{ linearizable: boolean }>({ linearizable: [1, 'bool'] })
const MemberListResponse = message<m.Response & { members: readonly m.Member[] }>({
  header,
  members: [2, Member, REPEATED],
})
const StatusResponse = message<m.StatusResponse>({
  header,
  version: [2, 'string'],
  dbSize: [3, 'number', { name: 'dbSize' }],
  leader: [4, 'uint64'],
  dbSizeInUse: [9, 'number', { name: 'dbSizeInUse' }],
})
const AlarmRequest = message<{ action: number; memberId: bigint; alarm: number }>({
  action: [1, 'number', { names: m.AlarmAction }],
  memberId: [2, 'uint64', { name: 'memberID' }],
  alarm: [3, 'number', { names: { NONE: 0, NOSPACE: 1, CORRUPT: 2 } }],
})
const AuthenticateRequest = message<{ name: string; password: string }>({
  name: [1, 'string'],
  password: [2, 'string'],
})
const AuthenticateResponse = message<m.Response & { token: string }>({ header, token: [2, 'string'] })
const HealthCheckRequest = message<{ service: string }>({ service: [1, 'string'] })
const HealthCheckResponse = message<{ status: number }>({ status: [1, 'number'] })

export interface Method<Request = unknown, Response = unknown> {
  /** The path in gRPC. */
  readonly path: string
  /** The path in the JSON gateway, after `/v3/`. */
  readonly jsonPath: string | undefined
  readonly request: MessageType<Request>
  readonly response: MessageType<Response>
}

function method<Request, Response>(
  name: string,
  jsonPath: string,
  request: MessageType<Request>,
  response: MessageType<Response>,
): Method<Request, Response> {
  return { path: `/etcdserverpb.${name}`, jsonPath, request, response }
}

/** The calls that Cordillera serves. `watch` and `leaseKeepAlive` stream in both directions. */
export const METHODS = {
  range: method('KV/Range', 'kv/range', RangeRequest, RangeResponse),
  put: method('KV/Put', 'kv/put', PutRequest, PutResponse),
  deleteRange: method('KV/DeleteRange', 'kv/deleterange', DeleteRangeRequest, DeleteRangeResponse),
  txn: method('KV/Txn', 'kv/txn', TxnRequest, TxnResponse),
  compact: method('KV/Compact', 'kv/compaction', CompactionRequest, Response),
  watch: method('Watch/Watch', 'watch', WatchRequest, WatchResponse),
  leaseGrant: method('Lease/LeaseGrant', 'lease/grant', LeaseGrantRequest, LeaseResponse),
  leaseRevoke: method('Lease/LeaseRevoke', 'lease/revoke', LeaseRequest, Response),
  leaseKeepAlive: method('Lease/LeaseKeepAlive', 'lease/keepalive', LeaseRequest, LeaseResponse),
  leaseTimeToLive: method('Lease/LeaseTimeToLive', 'lease/timetolive', LeaseTimeToLiveRequest, LeaseTimeToLiveResponse),
  leaseLeases: method('Lease/LeaseLeases', 'lease/leases', Empty, LeaseLeasesResponse),
  memberList: method('Cluster/MemberList', 'cluster/member/list', MemberListRequest, MemberListResponse),
  status: method('Maintenance/Status', 'maintenance/status', Empty, StatusResponse),
  alarm: method('Maintenance/Alarm', 'maintenance/alarm', AlarmRequest, Response),
  defragment: method('Maintenance/Defragment', 'maintenance/defragment', Empty, Response),
  authenticate: method('Auth/Authenticate', 'auth/authenticate', AuthenticateRequest, AuthenticateResponse),
  healthCheck: {
    path: '/grpc.health.v1.Health/Check',
    jsonPath: undefined,
    request: HealthCheckRequest,
    response: HealthCheckResponse,
  },
} as const
