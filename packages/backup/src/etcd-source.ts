import { CordilleraError, countWhile, hasCode, type Key, keyFromBytes } from '@cordillera/base'
import {
  clientKey,
  encodeNumber,
  leaseRow,
  type METHODS,
  type RangeResponse,
  renewedRow,
  storedKey,
} from '@cordillera/etcd'
import {
  ETCD_SPAN,
  encodeEtcdValue,
  KEY_BYTES_MAX,
  type ScanEntry,
  type ScanPage,
  type ScanPlan,
  spanContains,
  VALUE_BYTES_MAX,
} from '@cordillera/ranges'
import type { SourceStore } from './host.js'

type Methods = typeof METHODS

/** Makes one call to an etcd. It rejects with VALUE_TOO_LARGE if the response is too large. */
export type CallEtcd = <Name extends keyof Methods>(
  name: Name,
  request: Partial<Methods[Name]['request']['empty']>,
) => Promise<Methods[Name]['response']['empty']>

/** As a key, this is the first one. As the end of a range, it means no end. */
const ZERO = Uint8Array.of(0)
/** etcd counts all remaining keys for each page, so large pages are much faster. */
const PAGE_KEYS_MAX = 4_096
/** Both etcd and this process hold a whole page in memory, so large values get fewer keys. */
const PAGE_BYTES = 8 << 20
/** Each lease needs a call of its own. They overlap, but must not flood an etcd that is in use. */
const LEASES_AT_ONCE = 64

/** A running etcd at its current revision, as a store that `createBackup` can read once. */
export async function openEtcdSource(
  callEtcd: CallEtcd,
): Promise<{ store: SourceStore; keyCount: number; leaseCount: number }> {
  const { header, count } = await callEtcd('range', { key: ZERO, rangeEnd: ZERO, countOnly: true })
  const { revision } = header
  const leaseRows = await readLeaseRows(callEtcd, revision)
  const keys = new EtcdKeyScanner(callEtcd, revision)
  const refuse = () => Promise.reject(new CordilleraError('NOT_FOUND', { detail: 'etcd has only keys and leases' }))
  const store: SourceStore = {
    isStandalone: true,
    config: { clusterId: '0'.repeat(32), readConfig: refuse, recordBackup: refuse },
    spans: { approximateBytes: refuse },
    openSnapshot: async () => ({ version: revision, close: () => {} }),
    splitByRange: (span) => [span],
    scan: async (plan) =>
      spanContains(ETCD_SPAN, plan.start) ? keys.scan(plan) : pageOf({ entries: leaseRows, more: false }, plan),
  }
  return { store, keyCount: count, leaseCount: leaseRows.length / 2 }
}

/** Leases have no revisions, so they are read right after the revision was chosen. */
async function readLeaseRows(callEtcd: CallEtcd, version: number): Promise<ScanEntry[]> {
  const { leases } = await callEtcd('leaseLeases', {})
  const rows: ScanEntry[] = []
  for (let from = 0; from < leases.length; from += LEASES_AT_ONCE) {
    const asked = leases.slice(from, from + LEASES_AT_ONCE).map(({ id }) => callEtcd('leaseTimeToLive', { id }))
    for (const { id, grantedTtl } of await Promise.all(asked)) {
      if (grantedTtl <= 0) continue
      for (const key of [leaseRow(id), renewedRow(id)]) rows.push({ key, version, value: encodeNumber(grantedTtl) })
    }
  }
  return rows.sort((a, b) => (a.key < b.key ? -1 : 1))
}

/** Serves scans in key order. etcd limits a page only by its keys, so that limit must adapt. */
class EtcdKeyScanner {
  readonly #callEtcd: CallEtcd
  readonly #revision: number
  #fetched: ScanPage = { entries: [], more: true }
  #limit = 16

  constructor(callEtcd: CallEtcd, revision: number) {
    this.#callEtcd = callEtcd
    this.#revision = revision
  }

  async scan(plan: ScanPlan): Promise<ScanPage> {
    if (plan.start > (this.#fetched.entries.at(-1)?.key ?? '')) {
      const { kvs, more } = await this.#fetch(plan.start)
      const entries = kvs.map(toEntry)
      const bytes = entries.reduce((sum, { key, value }) => sum + key.length + value.length, 1)
      this.#limit = Math.min(PAGE_KEYS_MAX, 2 * this.#limit, Math.ceil((this.#limit * PAGE_BYTES) / bytes))
      this.#fetched = { entries, more }
    }
    return pageOf(this.#fetched, plan)
  }

  async #fetch(start: Key): Promise<RangeResponse> {
    const key = start === ETCD_SPAN.start ? ZERO : clientKey(start)
    try {
      return await this.#callEtcd('range', { key, rangeEnd: ZERO, limit: this.#limit, revision: this.#revision })
    } catch (error) {
      if (!hasCode(error, 'VALUE_TOO_LARGE') || this.#limit === 1) throw error
      this.#limit = 1
      return this.#fetch(start)
    }
  }
}

function toEntry({ key, modRevision, createRevision, version, lease, value }: RangeResponse['kvs'][number]): ScanEntry {
  const stored = encodeEtcdValue({ createRevision, writeCount: version, lease, value })
  const isKeyTooLarge = key.length > KEY_BYTES_MAX
  if (!isKeyTooLarge && stored.length <= VALUE_BYTES_MAX)
    return { key: storedKey(key), version: modRevision, value: stored }
  const detail = `the entry ${JSON.stringify(keyFromBytes(key.subarray(0, 80)))} is too large. Keys can have 4 KiB, and values 12 MiB`
  throw new CordilleraError(isKeyTooLarge ? 'KEY_TOO_LARGE' : 'VALUE_TOO_LARGE', { detail })
}

function pageOf({ entries, more }: ScanPage, { start, limit, bytesMax }: ScanPlan): ScanPage {
  const from = countWhile(entries, ({ key }) => key < start)
  let bytes = 0
  const page = entries.slice(from, from + limit).filter(({ key, value }, i) => {
    bytes += key.length + value.length
    return i === 0 || bytes <= bytesMax
  })
  return { entries: page, more: more || from + page.length < entries.length }
}
