import type { Key } from '@cordillera/base'
import { type Access, KEY_BYTES_MAX, type KeySpan, spanContains } from '@cordillera/ranges'
import type { Caller } from '../call.js'
import { EtcdError, etcdError, Status } from '../errors.js'
import {
  type Compare,
  CompareResult,
  CompareTarget,
  type KeyRange,
  type PutRequest,
  type RangeRequest,
  type RequestOp,
  SortOrder,
  SortTarget,
  type TxnRequest,
} from '../messages.js'
import { spanOf, storedKey } from '../rows.js'

/** etcd's default for each list of a transaction. A nested one gets what its parent has left. */
const OPERATIONS_MAX = 128
/** All lists together. Nesting would otherwise allow millions of operations. */
const TOTAL_OPERATIONS_MAX = 4_096

/** Throws etcd's error for an invalid request, and then checks the grants. */
export function checkRange(request: RangeRequest, caller: Caller): void {
  validateRange(request)
  requireAccess('read', request, caller)
}

/** Like {@link checkRange}. It covers every branch, whichever of them will run. */
export function checkTxn(request: TxnRequest, caller: Caller): void {
  if (validateTxn(request, OPERATIONS_MAX) > TOTAL_OPERATIONS_MAX) throw etcdError('tooManyOps')
  disjointWrites(request.success)
  disjointWrites(request.failure)
  if (caller.login === undefined) return
  caller.login.requireUser()
  requireGrants(request, caller)
}

/** Returns the number of comparisons and operations. */
function validateTxn({ compare, success, failure }: TxnRequest, operationsMax: number): number {
  const left = operationsMax - Math.max(compare.length, success.length, failure.length)
  if (left < 0) throw etcdError('tooManyOps')
  let total = compare.length + success.length + failure.length
  for (const comparison of compare) validateCompare(comparison)
  for (const op of success.concat(failure)) {
    if (kindsIn(op) > 1) throw new EtcdError(Status.INVALID_ARGUMENT, 'cordillera: an operation has several requests')
    if (op.requestPut) validatePut(op.requestPut)
    else if (op.requestRange) validateRange(op.requestRange)
    else if (op.requestDeleteRange) validateKeys(op.requestDeleteRange)
    else if (op.requestTxn) total += validateTxn(op.requestTxn, left)
    else throw etcdError('keyNotFound')
  }
  return total
}

function kindsIn({ requestPut, requestRange, requestDeleteRange, requestTxn }: RequestOp): number {
  return (requestPut ? 1 : 0) + (requestRange ? 1 : 0) + (requestDeleteRange ? 1 : 0) + (requestTxn ? 1 : 0)
}

function validateCompare(compare: Compare): void {
  validateKeys(compare)
  if (!isUpTo(compare.result, CompareResult.NOT_EQUAL) || !isUpTo(compare.target, CompareTarget.LEASE)) {
    throw new EtcdError(Status.INVALID_ARGUMENT, 'cordillera: a comparison has an unknown result or target')
  }
}

function validateRange(request: RangeRequest): void {
  validateKeys(request)
  if (!isUpTo(request.sortOrder, SortOrder.DESCEND) || !isUpTo(request.sortTarget, SortTarget.VALUE)) {
    throw etcdError('invalidSortOption')
  }
}

function validatePut({ key, value, lease, ignoreValue, ignoreLease }: PutRequest): void {
  validateKey(key)
  if (ignoreValue && value.length > 0) throw etcdError('valueProvided')
  if (ignoreLease && lease !== 0n) throw etcdError('leaseProvided')
}

/** The bounds of a range may be longer than any key. The next page begins at such a bound. */
function validateKeys({ key, rangeEnd }: KeyRange): void {
  if (rangeEnd.length === 0 || key.length === 0) validateKey(key)
}

function validateKey({ length }: Uint8Array): void {
  if (length === 0) throw etcdError('emptyKey')
  if (length > KEY_BYTES_MAX) {
    throw new EtcdError(
      Status.INVALID_ARGUMENT,
      `cordillera: the key has ${length} bytes; the limit is ${KEY_BYTES_MAX}`,
    )
  }
}

function isUpTo(member: number, last: number): boolean {
  return member >= 0 && member <= last
}

/** Lists what a branch may write. Throws if it could put a key that it also puts or deletes. */
function disjointWrites(ops: readonly RequestOp[]): { puts: Set<Key>; deletes: KeySpan[] } {
  const puts = new Set<Key>()
  const deletes: KeySpan[] = []
  const add = (keys: readonly Key[], spans: readonly KeySpan[]): void => {
    const overlaps =
      keys.some((key) => puts.has(key) || covers(deletes, key)) ||
      (spans.length > 0 && [...puts].some((key) => covers(spans, key)))
    if (overlaps) throw etcdError('duplicateKey')
    for (const key of keys) puts.add(key)
    for (const span of spans) deletes.push(span)
  }
  for (const op of ops) {
    if (op.requestPut) add([storedKey(op.requestPut.key)], [])
    else if (op.requestDeleteRange) add([], [spanOf(op.requestDeleteRange)])
    else if (op.requestTxn) {
      // Only one of the two runs, so they may overlap each other.
      const [success, failure] = [disjointWrites(op.requestTxn.success), disjointWrites(op.requestTxn.failure)]
      add([...success.puts, ...failure.puts], [...success.deletes, ...failure.deletes])
    }
  }
  return { puts, deletes }
}

function covers(spans: readonly KeySpan[], key: Key): boolean {
  return spans.some((span) => spanContains(span, key))
}

function requireGrants({ compare, success, failure }: TxnRequest, caller: Caller): void {
  for (const comparison of compare) requireAccess('read', comparison, caller)
  for (const op of success.concat(failure)) {
    if (op.requestPut) caller.login?.requireAccess('write', storedKey(op.requestPut.key))
    if (op.requestRange) requireAccess('read', op.requestRange, caller)
    if (op.requestDeleteRange) requireAccess('write', op.requestDeleteRange, caller)
    if (op.requestTxn) requireGrants(op.requestTxn, caller)
  }
}

function requireAccess(access: Access, range: KeyRange, { login }: Caller): void {
  if (login === undefined) return
  const { start, end } = spanOf(range)
  login.requireAccess(access, start, end)
}
