import * as m from '../messages.js'
import type { MessageType } from './message-type.js'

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
  range: method('KV/Range', 'kv/range', m.RangeRequest, m.RangeResponse),
  put: method('KV/Put', 'kv/put', m.PutRequest, m.PutResponse),
  deleteRange: method('KV/DeleteRange', 'kv/deleterange', m.DeleteRangeRequest, m.DeleteRangeResponse),
  txn: method('KV/Txn', 'kv/txn', m.TxnRequest, m.TxnResponse),
  compact: method('KV/Compact', 'kv/compaction', m.CompactionRequest, m.Response),
  watch: method('Watch/Watch', 'watch', m.WatchRequest, m.WatchResponse),
  leaseGrant: method('Lease/LeaseGrant', 'lease/grant', m.LeaseGrantRequest, m.LeaseResponse),
  leaseRevoke: method('Lease/LeaseRevoke', 'lease/revoke', m.LeaseRequest, m.Response),
  leaseKeepAlive: method('Lease/LeaseKeepAlive', 'lease/keepalive', m.LeaseRequest, m.LeaseResponse),
  leaseTimeToLive: method(
    'Lease/LeaseTimeToLive',
    'lease/timetolive',
    m.LeaseTimeToLiveRequest,
    m.LeaseTimeToLiveResponse,
  ),
  leaseLeases: method('Lease/LeaseLeases', 'lease/leases', m.Empty, m.LeaseLeasesResponse),
  memberList: method('Cluster/MemberList', 'cluster/member/list', m.MemberListRequest, m.MemberListResponse),
  status: method('Maintenance/Status', 'maintenance/status', m.Empty, m.StatusResponse),
  alarm: method('Maintenance/Alarm', 'maintenance/alarm', m.AlarmRequest, m.Response),
  defragment: method('Maintenance/Defragment', 'maintenance/defragment', m.Empty, m.Response),
  authenticate: method('Auth/Authenticate', 'auth/authenticate', m.AuthenticateRequest, m.AuthenticateResponse),
  healthCheck: {
    path: '/grpc.health.v1.Health/Check',
    jsonPath: undefined,
    request: m.HealthCheckRequest,
    response: m.HealthCheckResponse,
  },
} as const
