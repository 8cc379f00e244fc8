import { keyFromBytes, keyToBytes } from '@cordillera/base'
import {
  type Call,
  CompareResult,
  CompareTarget,
  type EtcdGateway,
  type KeyRange,
  type KeyValue,
  type RangeRequest,
  type RequestOp,
  type ResponseOp,
  type WatchCreateRequest,
  type WatchRequest,
} from '@cordillera/etcd'
import type { Answer, Entry, Keys, Step, Txn } from '../checkers/etcd-model.js'

/** Translates between the model and the messages of etcd. */

export function entryOf({ key, value, createRevision, modRevision, version, lease }: KeyValue): Entry {
  return {
    key: keyFromBytes(key),
    value: keyFromBytes(value),
    createRevision,
    modRevision,
    version,
    lease: Number(lease),
  }
}

export function rangeRequest(keys: Keys, revision = 0): RangeRequest {
  const flags = { serializable: false, keysOnly: false, countOnly: false }
  const bounds = { minModRevision: 0, maxModRevision: 0, minCreateRevision: 0, maxCreateRevision: 0 }
  return { revision, limit: 0, sortOrder: 0, sortTarget: 0, ...flags, ...bounds, ...keyRange(keys) }
}

export function watchRequest(keys: Keys, options: Partial<WatchCreateRequest> = {}): WatchRequest {
  const defaults = { startRevision: 0, progressNotify: false, filters: [], prevKv: false, watchId: 0n, fragment: false }
  return { createRequest: { ...defaults, ...keyRange(keys), ...options } }
}

/** Sends a single step without a comparison as a plain `Range`, `Put` or `DeleteRange`. */
export async function sendTxn({ kv }: EtcdGateway, txn: Txn, call: Call): Promise<Answer> {
  const success = txn.success.map(requestOf)
  if (txn.compare.length === 0 && success.length === 1) {
    const { requestRange, requestPut, requestDeleteRange } = success[0]!
    const op = {
      responseRange: requestRange && (await kv.range(requestRange, call)),
      responsePut: requestPut && (await kv.put(requestPut, call)),
      responseDeleteRange: requestDeleteRange && (await kv.deleteRange(requestDeleteRange, call)),
    }
    const { header } = (op.responseRange ?? op.responsePut ?? op.responseDeleteRange)!
    return { revision: header.revision, succeeded: true, results: [entriesOf(op)] }
  }
  const compare = txn.compare.map(({ key, modRevision }) => ({
    result: CompareResult.EQUAL,
    target: CompareTarget.MOD,
    modRevision,
    ...keyRange({ key }),
  }))
  const { header, succeeded, responses } = await kv.txn({ compare, success, failure: txn.failure.map(requestOf) }, call)
  return { revision: header.revision, succeeded, results: responses.map(entriesOf) }
}

function requestOf(step: Step): RequestOp {
  if (step.kind === 'range') return { requestRange: rangeRequest(step) }
  const { prevKv } = step
  if (step.kind === 'delete') return { requestDeleteRange: { prevKv, ...keyRange(step) } }
  const [key, value] = [keyToBytes(step.key), keyToBytes(step.value)]
  return { requestPut: { key, value, lease: BigInt(step.lease), prevKv, ignoreValue: false, ignoreLease: false } }
}

function entriesOf({ responseRange, responsePut, responseDeleteRange }: ResponseOp): Entry[] {
  if (responsePut?.prevKv !== undefined) return [entryOf(responsePut.prevKv)]
  return (responseRange?.kvs ?? responseDeleteRange?.prevKvs ?? []).map(entryOf)
}

function keyRange({ key, end = '' }: Keys): KeyRange {
  return { key: keyToBytes(key), rangeEnd: keyToBytes(end) }
}
