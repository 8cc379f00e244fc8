import { CordilleraError, keyAfter, keyFromBytes, keyToBytes, prefixEnd } from '@cordillera/base'
import { type Access, ETCD_SPAN, type Login } from '@cordillera/ranges'
import { toEtcdError } from '../errors.js'
import {
  Compare,
  CompareResult,
  CompareTarget,
  DeleteRangeRequest,
  type KeyRange,
  type KeyValue,
  PutRequest,
  RangeRequest,
  type RequestOp,
  type TxnRequest,
} from '../messages.js'

export const bytes = keyToBytes
export const text = keyFromBytes

/** `a` is one key, and `a..c` a range. `a..` has no end. */
export function keys(range: string): KeyRange {
  const [key, end] = range.split('..')
  return { key: bytes(key!), rangeEnd: bytes(end === '' ? '\0' : (end ?? '')) }
}

export function put(key: string, value = '', options?: Partial<PutRequest>) {
  return { requestPut: { ...PutRequest.empty, key: bytes(key), value: bytes(value), ...options } }
}

export function get(range: string, options?: Partial<RangeRequest>) {
  return { requestRange: { ...RangeRequest.empty, ...keys(range), ...options } }
}

export function del(range: string, options?: Partial<DeleteRangeRequest>) {
  return { requestDeleteRange: { ...DeleteRangeRequest.empty, ...keys(range), ...options } }
}

export function txn(compare: Compare[], success: RequestOp[], failure: RequestOp[] = []): TxnRequest {
  return { compare, success, failure }
}

export function nested(...request: Parameters<typeof txn>): RequestOp {
  return { requestTxn: txn(...request) }
}

const RESULTS = {
  '=': CompareResult.EQUAL,
  '>': CompareResult.GREATER,
  '<': CompareResult.LESS,
  '!=': CompareResult.NOT_EQUAL,
}
const TARGETS = {
  version: CompareTarget.VERSION,
  createRevision: CompareTarget.CREATE,
  modRevision: CompareTarget.MOD,
  value: CompareTarget.VALUE,
  lease: CompareTarget.LEASE,
}

export function compare(
  range: string,
  target: keyof typeof TARGETS,
  result: keyof typeof RESULTS,
  operand: number | bigint | string,
): Compare {
  const operands = { [target]: typeof operand === 'string' ? bytes(operand) : operand }
  return { ...Compare.empty, ...keys(range), target: TARGETS[target], result: RESULTS[result], ...operands }
}

/** Each entry as `key=value`. */
export function pairs(kvs: readonly KeyValue[]): string[] {
  return kvs.map(({ key, value }) => `${text(key)}=${text(value)}`)
}

/** The message that a client would get, or undefined if `act` succeeds. */
export async function refusalOf(act: () => unknown): Promise<string | undefined> {
  try {
    await act()
    return undefined
  } catch (error) {
    return toEtcdError(error).message
  }
}

/** A user with grants for these prefixes. Writing includes reading. A test may change them later. */
export function userWith(grants: { read?: string; write?: string }): Login {
  const allows = (access: Access, start: string, end = keyAfter(start)): boolean =>
    [grants.write, access === 'read' ? grants.read : undefined].some(
      (prefix) =>
        prefix !== undefined && start >= ETCD_SPAN.start + prefix && end <= prefixEnd(ETCD_SPAN.start + prefix)!,
    )
  const requireAccess = (access: Access, start: string, end?: string): void => {
    if (!allows(access, start, end)) throw new CordilleraError('PERMISSION_DENIED')
  }
  const requireSomeAccess = (access: Access): void =>
    requireAccess(access, ETCD_SPAN.start + (grants.write ?? grants.read ?? ''))
  return {
    user: 'ada',
    allows,
    requireSomeAccess,
    requireAccess,
    requireUser: () => 'ada',
    auditWrite() {},
  } as unknown as Login
}
