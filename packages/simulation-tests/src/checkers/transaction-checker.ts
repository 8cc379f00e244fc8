import type { Key, Version } from '@cordillera/base'
import type { Isolation } from '@cordillera/router'

export interface RecordedTransaction {
  readonly name: string
  /** A `blind` transaction is a batch that writes without reading. */
  readonly isolation: Isolation | 'blind'
  /** The snapshot version. */
  readonly at: Version
  /** Values read from the snapshot. Undefined means absent. */
  readonly seen: ReadonlyMap<Key, string | undefined>
  /** Undefined means deleted. */
  readonly wrote: ReadonlyMap<Key, string | undefined>
  /** The commit version, or 0 if the transaction did not commit. */
  readonly version: Version
}

interface Change {
  readonly version: Version
  readonly value: string | undefined
}

/**
 * Replays the committed writes in version order and returns the isolation violations. The
 * transactions must be the only writers of their keys.
 */
export function checkTransactions(transactions: readonly RecordedTransaction[]): string[] {
  const history = new Map<Key, Change[]>()
  for (const { wrote, version } of [...transactions].sort((a, b) => a.version - b.version)) {
    if (version === 0) continue
    for (const [key, value] of wrote) history.set(key, [...(history.get(key) ?? []), { version, value }])
  }
  const valueAt = (key: Key, at: Version): string | undefined =>
    history.get(key)?.findLast(({ version }) => version <= at)?.value
  const violations: string[] = []
  for (const { name, isolation, at, seen, wrote, version } of transactions) {
    const check = (moment: Version, what: string): void => {
      for (const [key, value] of seen) {
        const expected = valueAt(key, moment)
        if (expected !== value)
          violations.push(`${what}: ${name} has read ${key}=${value}, which was ${expected} at ${moment}`)
      }
    }
    check(at, 'torn snapshot')
    if (version === 0) continue
    if (isolation === 'blind') continue
    if (isolation === 'serializable') check(version - 1, 'not serializable')
    for (const key of wrote.keys()) {
      const other = history.get(key)!.find((change) => change.version > at && change.version < version)
      if (other !== undefined)
        violations.push(`lost update: ${name} (${at} to ${version}) wrote ${key} over ${other.version}`)
    }
  }
  return violations
}
