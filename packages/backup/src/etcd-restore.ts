/**
 * The keys of the etcd API need more than a copy:
 *
 * - A restored key gets a new version, so its header must name its create revision.
 * - Leases come first. A key whose lease the target lacks has ended, like an expired entry.
 * - The index of a lease changes in the same batch as its keys, so it is never stale.
 * - The history is the target's own. It ends with a compaction, so that clients list again.
 */
import { type Key, keyAfter, NO_BYTES, needsNewSnapshot } from '@cordillera/base'
import type { WriteOperation } from '@cordillera/database'
import { attachedRow, COMPACTED_ROW, encodeNumber, LEASE_ROWS, leaseRow } from '@cordillera/etcd'
import {
  decodeEtcdValue,
  ETCD_META_SPAN,
  ETCD_SPAN,
  encodeEtcdValue,
  type KeySpan,
  spanContains,
  tryValueHeader,
} from '@cordillera/ranges'
import { type BackupJobContext, freshVersion, scanSpan } from './backup-job-context.js'
import type { Row } from './format.js'
import type { BackupStore } from './host.js'

/** The rows of leases and their renewals. */
export const ETCD_LEASES: KeySpan = { start: LEASE_ROWS.start, end: ETCD_META_SPAN.end }
/** The index of leases, their reaper, and the bounds of the history. A restore never copies these. */
export const ETCD_DERIVED: KeySpan = { start: ETCD_META_SPAN.start, end: LEASE_ROWS.start }

/** Each look-up reads one small row, so round trips set the pace and several should overlap. */
const LOOK_UPS_AT_ONCE = 16

/** Returns other rows unchanged. */
export function withCreateRevision(row: Row): Row {
  if (headerOf(row) === undefined) return row
  return { ...row, value: encodeEtcdValue(decodeEtcdValue(row.value!, row.version)) }
}

export async function compactEtcd(job: BackupJobContext, store: BackupStore): Promise<void> {
  const value = encodeNumber(await freshVersion(job, store))
  await job.retry(() => store.restore([{ key: COMPACTED_ROW, value }]), needsNewSnapshot)
}

/** The leases of one batch of rows, as the target has them. */
export class RestoreLeaseLookup {
  /** The row of each lease, or undefined if it is absent. */
  readonly #rows = new Map<bigint, Row | undefined>()
  /** The leases of the entries that the batch may replace. */
  readonly #replaced = new Map<Key, bigint>()

  /** A pair is a row of the backup, and the target's entry with the same key. */
  constructor(pairs: Iterable<readonly [Row | undefined, Row | undefined]>) {
    for (const [row, stored] of pairs) {
      if (leaseOf(row) !== 0n) this.#rows.set(leaseOf(row), undefined)
      if (leaseOf(stored) !== 0n) this.#replaced.set(stored!.key, leaseOf(stored))
    }
  }

  async read(job: BackupJobContext, store: BackupStore): Promise<void> {
    await job.inParallel(LOOK_UPS_AT_ONCE, [...this.#rows.keys()], async (id) => {
      const span = { start: leaseRow(id), end: keyAfter(leaseRow(id)) }
      for await (const [row] of scanSpan(job, store, span, { values: true })) this.#rows.set(id, row)
    })
  }

  hasEnded(entry: Pick<Row, 'key' | 'value'>): boolean {
    const id = leaseOf(entry)
    return this.#rows.has(id) && this.#rows.get(id) === undefined
  }

  /** Adds the changes of the index, and the condition that the leases still exist. */
  withIndex(operations: readonly WriteOperation[]): WriteOperation[] {
    const all = [...operations]
    for (const operation of operations) {
      const { key } = operation
      const [before, after] = [this.#replaced.get(key) ?? 0n, leaseOf(operation)]
      if (before !== 0n && before !== after) all.push({ key: attachedRow(before, key), value: undefined })
      if (after !== 0n) all.push({ key: attachedRow(after, key), value: NO_BYTES })
    }
    // A check would not conflict with the reaper, which could then leave the new keys behind.
    for (const [id, row] of this.#rows)
      all.push({ key: leaseRow(id), value: row?.value, ifVersion: row?.version ?? 0, ...(!row && { isCheck: true }) })
    return all
  }
}

function leaseOf(entry: Pick<Row, 'key' | 'value'> | undefined): bigint {
  return (entry && headerOf(entry)?.lease) ?? 0n
}

function headerOf({ key, value }: Pick<Row, 'key' | 'value'>) {
  return value !== undefined && spanContains(ETCD_SPAN, key) ? tryValueHeader(value, 0) : undefined
}
