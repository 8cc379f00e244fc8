import type { Key, Version } from '@cordillera/base'

/** A call of any kind, as its client observed it. Times are as in `Operation`. */
export interface Call {
  readonly name: string
  readonly invokedAt: number
  readonly returnedAt: number
  /** The version of its writes, or its snapshot. A get and a failed condition have none. */
  readonly at: Version | undefined
  /** The version that it found for each key, or 0 for an absent key. */
  readonly reads: ReadonlyMap<Key, Version>
  /** How many timestamps each new value lasts: Infinity without an expiry, and 0 for a deletion. */
  readonly writes: ReadonlyMap<Key, number>
}

/** From this timestamp on, the key has this version, or is absent if that is 0. */
interface Change {
  readonly from: Version
  readonly version: Version
}

/**
 * Checks strict serializability: one order must explain all calls, and agree with real time and
 * with versions. Returns the first violation.
 *
 * Versions and snapshots fix the place of most calls. Each other call takes the earliest place that
 * explains its reads and follows all calls that had returned when it began. A later place could
 * only make it harder to place the remaining calls, so the check is exact and needs no search.
 *
 * Unlike Jepsen's Elle, this infers no dependency graph, because the store reports its timestamps.
 */
export function checkStrictSerializable(calls: readonly Call[]): string | undefined {
  const changes = changesOf(calls)
  const versionAt = (key: Key, at: Version): Version =>
    changes.get(key)?.findLast(({ from }) => from <= at)?.version ?? 0
  const explains = ({ reads }: Call, at: Version): boolean =>
    [...reads].every(([key, version]) => versionAt(key, at) === version)
  const byReturn = calls.filter(({ returnedAt }) => Number.isFinite(returnedAt))
  byReturn.sort((a, b) => b.returnedAt - a.returnedAt)
  const places = new Map<Call, Version>()
  let latest = { place: 0, name: 'the start' }
  for (const call of [...calls].sort((a, b) => a.invokedAt - b.invokedAt)) {
    while ((byReturn.at(-1)?.returnedAt ?? Number.POSITIVE_INFINITY) < call.invokedAt) {
      const returned = byReturn.pop()!
      const place = places.get(returned)!
      if (place > latest.place) latest = { place, name: returned.name }
    }
    const { name, at, reads, writes } = call
    const found = `${name} found ${[...reads].map(([key, version]) => `${key}@${version}`).join(', ')}`
    const after = `${latest.name} at ${latest.place}`
    if (at !== undefined) {
      if (at <= latest.place) return `${name} is at ${at}, but began after ${after}`
      if (!explains(call, writes.size > 0 ? at - 1 : at)) return `${found}, which is not the state at ${at}`
      places.set(call, at)
      continue
    }
    const later = [...reads.keys()].flatMap((key) => changes.get(key) ?? []).filter(({ from }) => from > latest.place)
    const candidates = [latest.place, ...later.map(({ from }) => from).sort((a, b) => a - b)]
    const place = candidates.find((candidate) => explains(call, candidate))
    if (place === undefined) return `${found}, but began after ${after}`
    places.set(call, place)
  }
  return undefined
}

/** The history of each key, oldest first. A value expires unless it is replaced before. */
function changesOf(calls: readonly Call[]): Map<Key, Change[]> {
  const changes = new Map<Key, Change[]>()
  const writers = calls.filter(({ writes }) => writes.size > 0).sort((a, b) => a.at! - b.at!)
  for (const { at, writes } of writers) {
    for (const [key, lasts] of writes) {
      const history = changes.getOrInsertComputed(key, () => [])
      if (history.length > 0 && history.at(-1)!.from >= at!) history.pop()
      history.push({ from: at!, version: at! })
      if (Number.isFinite(lasts)) history.push({ from: at! + lasts, version: 0 })
    }
  }
  return changes
}
