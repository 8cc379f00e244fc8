import { ignoreMismatch, type Version } from '@cordillera/base'
import { type Mutation, type ScanPage, TIMESTAMPS_PER_MS, type VersionedValue } from '@cordillera/ranges'
import { etcdError } from '../errors.js'
import type { EtcdBackend, SnapshotReader } from '../etcd-backend.js'
import { attachedRows, decodeNumber, encodeNumber, keyOfAttachedRow, leaseRow, renewedRow } from '../rows.js'

/** One revision deletes at most this many keys of a lease, and about this many bytes of keys. */
const KEYS_MAX = 1_000
/** With keys of 4 KiB, `KEYS_MAX` alone would make a transaction four times as large. */
const KEY_BYTES_MAX = 1 << 20

/** The TTL in a `renewed/` row, in seconds. It is 0 if the lease has ended. */
export function ttlOf(row: Pick<VersionedValue, 'value'> | undefined): number {
  return row === undefined ? 0 : decodeNumber(row.value)
}

/** The timestamp at which the TTL of a renewal has passed. */
export function expiryOf(renewedAt: Version, ttl: number): Version {
  return Math.min(renewedAt + ttl * 1_000 * TIMESTAMPS_PER_MS, Number.MAX_SAFE_INTEGER)
}

/**
 * Ends a lease and deletes its keys, if `shouldEnd` agrees. That function gets the version of the
 * last renewal and the transaction's snapshot. Resolves to the revision at which all keys are gone,
 * or to undefined if the lease is unknown or stays.
 *
 * A lease with too many keys ends first, so that none is added. Its `renewed/` row stays, with a
 * TTL of 0, until the last key is gone. So the reaper finishes the work if this gateway fails.
 *
 * For `expired`, `shouldEnd` may only agree to a renewal whose expiry had passed before this call.
 * Any later attachment rewrites `lease/ID`. So the commit need not validate the index, which would
 * take two more writes.
 */
export async function tryRevoke(
  backend: EtcdBackend,
  id: bigint,
  deadlineMs: number,
  shouldEnd: (renewedAt: Version, at: Version) => Promise<boolean>,
  reason: 'expired' | 'revoked' = 'revoked',
): Promise<Version | undefined> {
  const { result, revision } = await backend.transact(deadlineMs, async (view) => {
    const reader = reason === 'expired' ? backend.readerAt(view.at, deadlineMs) : view
    const [row, { entries, more }] = await readLease(reader, id, KEYS_MAX)
    if (row === undefined || !(await shouldEnd(row.version, view.at))) return 'unchanged'
    if (ttlOf(row) === 0) return 'has-keys'
    view.write(renewedRow(id), more ? encodeNumber(0) : undefined)
    view.write(leaseRow(id), undefined)
    if (more) return 'has-keys'
    for (const { key } of entries) {
      view.write(key, undefined)
      view.write(keyOfAttachedRow(key), undefined)
    }
    return 'gone'
  })
  if (result === 'unchanged') return undefined
  return result === 'gone' ? revision : deleteKeys(backend, id, deadlineMs)
}

/** Deletes the keys of a lease that has ended. Several gateways may do so at once. */
async function deleteKeys(backend: EtcdBackend, id: bigint, deadlineMs: number): Promise<Version> {
  let { start } = attachedRows(id)
  let endedAt: Version | undefined
  for (let limit = KEYS_MAX; backend.clock.now() < deadlineMs;) {
    const [row, { entries, more }] = await backend.read(0, deadlineMs, (reader) => readLease(reader, id, limit, start))
    endedAt ??= row?.version
    // Another gateway has finished, and the id may belong to a new lease by now.
    if (row === undefined || ttlOf(row) > 0 || row.version !== endedAt) return backend.now(deadlineMs)
    // An unchanged index row proves that its key still has the lease, whatever its value is by now.
    const mutations = entries.flatMap(({ key, version }): Mutation[] => [
      { kind: 'delete', key, guard: { ifVersion: version } },
      { kind: 'delete', key: keyOfAttachedRow(key) },
    ])
    if (!more) mutations.push({ kind: 'delete', key: renewedRow(id), guard: { ifVersion: endedAt } })
    const revision = await backend.router.transactions.write(mutations, deadlineMs).catch(ignoreMismatch)
    if (revision === undefined) limit = Math.ceil(limit / 2)
    else if (!more) return revision
    else {
      limit = Math.min(KEYS_MAX, 2 * limit)
      // A scan from the beginning would step over all the tombstones again.
      start = entries.at(-1)!.key
    }
  }
  throw etcdError('timeout')
}

function readLease(
  reader: SnapshotReader,
  id: bigint,
  limit: number,
  start = attachedRows(id).start,
): Promise<[VersionedValue | undefined, ScanPage]> {
  const plan = { start, end: attachedRows(id).end, reverse: false, values: false, limit, bytesMax: KEY_BYTES_MAX }
  return Promise.all([reader.get(renewedRow(id)), reader.scan(plan)])
}
