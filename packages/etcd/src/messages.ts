/**
 * The messages of etcd's KV, Watch and Lease services, named as in its `rpc.proto`. As in proto3, a
 * scalar that the client left out is zero or empty. Only messages and members of a `oneof` can be
 * undefined.
 */

/** The server adds the ids of the cluster and the member. */
export interface ResponseHeader {
  readonly revision: number
}

export interface Response {
  readonly header: ResponseHeader
}

export interface KeyValue {
  readonly key: Uint8Array
  readonly createRevision: number
  readonly modRevision: number
  /** The number of puts since the key was created. */
  readonly version: number
  readonly value: Uint8Array
  readonly lease: bigint
}

export interface KeyRange {
  readonly key: Uint8Array
  /** Exclusive. Empty means `key` alone, and a single zero byte means no end. */
  readonly rangeEnd: Uint8Array
}

export const SortOrder = { NONE: 0, ASCEND: 1, DESCEND: 2 } as const
export const SortTarget = { KEY: 0, VERSION: 1, CREATE: 2, MOD: 3, VALUE: 4 } as const

export interface RangeRequest extends KeyRange {
  readonly limit: number
  readonly revision: number
  readonly sortOrder: number
  readonly sortTarget: number
  readonly serializable: boolean
  readonly keysOnly: boolean
  readonly countOnly: boolean
  readonly minModRevision: number
  readonly maxModRevision: number
  readonly minCreateRevision: number
  readonly maxCreateRevision: number
}

export interface RangeResponse extends Response {
  readonly kvs: readonly KeyValue[]
  readonly more: boolean
  /** All keys in the range, whatever the limit and the filters. */
  readonly count: number
}

export interface PutRequest {
  readonly key: Uint8Array
  readonly value: Uint8Array
  readonly lease: bigint
  readonly prevKv: boolean
  readonly ignoreValue: boolean
  readonly ignoreLease: boolean
}

export interface PutResponse extends Response {
  readonly prevKv?: KeyValue | undefined
}

export interface DeleteRangeRequest extends KeyRange {
  readonly prevKv: boolean
}

export interface DeleteRangeResponse extends Response {
  readonly deleted: number
  readonly prevKvs: readonly KeyValue[]
}

export const CompareResult = { EQUAL: 0, GREATER: 1, LESS: 2, NOT_EQUAL: 3 } as const
export const CompareTarget = { VERSION: 0, CREATE: 1, MOD: 2, VALUE: 3, LEASE: 4 } as const

/** `target` selects the operand. A missing operand is zero or empty. */
export interface Compare extends KeyRange {
  readonly result: number
  readonly target: number
  readonly version?: number | undefined
  readonly createRevision?: number | undefined
  readonly modRevision?: number | undefined
  readonly value?: Uint8Array | undefined
  readonly lease?: bigint | undefined
}

export interface RequestOp {
  readonly requestRange?: RangeRequest | undefined
  readonly requestPut?: PutRequest | undefined
  readonly requestDeleteRange?: DeleteRangeRequest | undefined
  readonly requestTxn?: TxnRequest | undefined
}

export interface ResponseOp {
  readonly responseRange?: RangeResponse | undefined
  readonly responsePut?: PutResponse | undefined
  readonly responseDeleteRange?: DeleteRangeResponse | undefined
  readonly responseTxn?: TxnResponse | undefined
}

export interface TxnRequest {
  readonly compare: readonly Compare[]
  readonly success: readonly RequestOp[]
  readonly failure: readonly RequestOp[]
}

export interface TxnResponse extends Response {
  readonly succeeded: boolean
  readonly responses: readonly ResponseOp[]
}

export interface CompactionRequest {
  readonly revision: number
  readonly physical: boolean
}

export const WatchFilter = { NOPUT: 0, NODELETE: 1 } as const

export interface WatchCreateRequest extends KeyRange {
  readonly startRevision: number
  readonly progressNotify: boolean
  readonly filters: readonly number[]
  readonly prevKv: boolean
  readonly watchId: bigint
  readonly fragment: boolean
}

export interface WatchRequest {
  readonly createRequest?: WatchCreateRequest | undefined
  readonly cancelRequest?: { readonly watchId: bigint } | undefined
  readonly progressRequest?: object | undefined
}

export const EventType = { PUT: 0, DELETE: 1 } as const

export interface Event {
  readonly type: number
  readonly kv: KeyValue
  readonly prevKv?: KeyValue | undefined
}

export interface WatchResponse extends Response {
  readonly watchId: bigint
  readonly created: boolean
  readonly canceled: boolean
  readonly compactRevision: number
  readonly cancelReason: string
  readonly fragment: boolean
  readonly events: readonly Event[]
}

/** The request of `LeaseRevoke` and `LeaseKeepAlive`. */
export interface LeaseRequest {
  readonly id: bigint
}

export interface LeaseGrantRequest extends LeaseRequest {
  /** In seconds, like every TTL. */
  readonly ttl: number
}

/** The response of `LeaseGrant` and `LeaseKeepAlive`. */
export interface LeaseResponse extends Response {
  readonly id: bigint
  readonly ttl: number
}

export interface LeaseTimeToLiveRequest extends LeaseRequest {
  readonly keys: boolean
}

export interface LeaseTimeToLiveResponse extends LeaseResponse {
  readonly grantedTtl: number
  readonly keys: readonly Uint8Array[]
}

export interface LeaseLeasesResponse extends Response {
  readonly leases: readonly { readonly id: bigint }[]
}

export interface Member {
  readonly id: bigint
  readonly name: string
  readonly peerUrls: readonly string[]
  readonly clientUrls: readonly string[]
}

/** It has no Raft term or index, because every range has its own log. */
export interface StatusResponse extends Response {
  readonly version: string
  readonly dbSize: number
  readonly leader: bigint
  readonly dbSizeInUse: number
}

export const AlarmAction = { GET: 0, ACTIVATE: 1, DEACTIVATE: 2 } as const
