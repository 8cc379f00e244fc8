import type { Call } from '../call.js'
import { EtcdError, Status } from '../errors.js'
import type { History } from '../history.js'
import type * as m from '../messages.js'
import type { Store } from '../store.js'

/** etcd's KV service. */
export class Kv {
  constructor(
    readonly store: Store,
    readonly history: History,
  ) {}
  range: (request: m.RangeRequest, call: Call) => Promise<m.RangeResponse> = unimplemented
  put: (request: m.PutRequest, call: Call) => Promise<m.PutResponse> = unimplemented
  deleteRange: (request: m.DeleteRangeRequest, call: Call) => Promise<m.DeleteRangeResponse> = unimplemented
  txn: (request: m.TxnRequest, call: Call) => Promise<m.TxnResponse> = unimplemented
  compact: (request: m.CompactionRequest, call: Call) => Promise<m.Response> = unimplemented
}

async function unimplemented(): Promise<never> {
  throw new EtcdError(Status.UNIMPLEMENTED, 'cordillera: not implemented yet')
}
