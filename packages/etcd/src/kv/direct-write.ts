import type { Key, Version } from '@cordillera/base'
import { encodeEtcdValue, type Mutation, type WriteGuard } from '@cordillera/ranges'
import { type Compare, CompareResult, CompareTarget, type TxnRequest } from '../messages.js'
import { storedKey } from '../rows.js'

const INHERITS: WriteGuard = { inherits: true }

/**
 * Translates the success branch into one conditional write, which needs no read. The mutations
 * begin with the branch's puts, in order. Returns undefined unless the branch has only puts with
 * this `lease`, and each comparison names the exact revision of a key.
 *
 * The write fails with VERSION_MISMATCH if a comparison is false, or if a key has another lease.
 */
export function tryDirectWrite({ compare, success }: TxnRequest, lease: bigint): Mutation[] | undefined {
  if (success.length === 0) return undefined
  const conditions = new Map<Key, Version>()
  for (const comparison of compare) {
    const key = storedKey(comparison.key)
    const version = tryExactVersion(comparison)
    if (version === undefined || (conditions.get(key) ?? version) !== version) return undefined
    conditions.set(key, version)
  }
  const mutations: Mutation[] = []
  for (const { requestPut: put } of success) {
    if (put === undefined || put.lease !== lease || put.ignoreLease || put.ignoreValue) return undefined
    const key = storedKey(put.key)
    const value = encodeEtcdValue({ createRevision: 0, writeCount: 1, lease, value: put.value })
    const ifVersion = conditions.get(key)
    conditions.delete(key)
    mutations.push({
      kind: 'put',
      key,
      value,
      guard: ifVersion === undefined ? INHERITS : { inherits: true, ifVersion },
    })
  }
  for (const [key, ifVersion] of conditions) mutations.push({ kind: 'check', key, guard: { ifVersion } })
  return mutations
}

/** True if the only write creates the compared key with a lease, as in etcd's `Mutex`. */
export function takesLock({ compare, success, failure }: TxnRequest): boolean {
  const put = success[0]?.requestPut
  if (!put?.lease || compare.length !== 1 || tryExactVersion(compare[0]!) !== 0) return false
  const onlyReads = [...success.slice(1), ...failure].every((op) => op.requestRange)
  return onlyReads && storedKey(put.key) === storedKey(compare[0]!.key)
}

/** 0 means that the key must be absent. */
function tryExactVersion(compare: Compare): Version | undefined {
  const { target, modRevision = 0, createRevision = 0, version = 0 } = compare
  if (compare.result !== CompareResult.EQUAL || compare.rangeEnd.length > 0) return undefined
  if (target === CompareTarget.MOD && Number.isSafeInteger(modRevision) && modRevision >= 0) return modRevision
  if (target === CompareTarget.CREATE && createRevision === 0) return 0
  return target === CompareTarget.VERSION && version === 0 ? 0 : undefined
}
