import { Buffer } from 'node:buffer'
import type { Key, Version } from '@cordillera/base'
import { type KeySpan, type ScanResult, spanContains } from '@cordillera/ranges'
import type { WatchItem } from '@cordillera/router'

/** The items of one watch since its last `reset`, through any number of nodes. */
export interface WatchLog extends KeySpan {
  /** Begins with the existing entries. */
  readonly items: WatchItem[]
  /** The watch claims to have yielded everything up to here. */
  through: Version
}

export interface WatchGroundTruth {
  /** Complete scans of the keyspace, by version. */
  readonly scans: readonly ScanResult[]
  readonly acknowledged: readonly { readonly key: Key; readonly version: Version }[]
  /** The TTL of a value, in timestamps. */
  ttlOf(key: Key, value: Uint8Array): number
}

/** Returns the first way in which the logs contradict the truth or each other. */
export function checkWatches(logs: readonly WatchLog[], truth: WatchGroundTruth): string | undefined {
  const seen = logs.flatMap(changesOf)
  for (const log of logs) {
    const fault = checkOrder(log) ?? checkComplete(log, [...truth.acknowledged, ...seen]) ?? replay(log, truth)
    if (fault !== undefined) return `a watch from ${log.items[0]!.version} ${fault}`
  }
  return undefined
}

function changesOf({ items }: WatchLog) {
  const later = items.filter(({ version }) => version !== items[0]!.version)
  return later.flatMap(({ version, events }) => events.map(({ key }) => ({ key, version })))
}

function checkOrder(log: WatchLog): string | undefined {
  for (const [i, { version, events }] of log.items.entries()) {
    const before = log.items[i - 1] ?? { version: 0, more: undefined }
    const mayRepeat = before.more || events.length === 0
    if (version < before.version + (mayRepeat ? 0 : 1)) return `yields ${version} after ${before.version}`
    if (new Set(events.map(({ key }) => key)).size < events.length) return `repeats a key at ${version}`
    if (events.some(({ key }) => !spanContains(log, key))) return `leaves its span at ${version}`
  }
  return undefined
}

function checkComplete(log: WatchLog, known: WatchGroundTruth['acknowledged']): string | undefined {
  const yielded = new Set(changesOf(log).map(({ key, version }) => version + key))
  const missed = known.find(
    ({ key, version }) =>
      version > log.items[0]!.version &&
      version <= log.through &&
      spanContains(log, key) &&
      !yielded.has(version + key),
  )
  return missed && `misses the change of ${JSON.stringify(missed.key)} at ${missed.version}`
}

/** Values with a TTL may be in the replay but not in a scan, until their `expire` comes. */
function replay(log: WatchLog, { scans, ttlOf }: WatchGroundTruth): string | undefined {
  const start = log.items[0]!.version
  const entries = new Map<Key, { readonly value: Uint8Array; readonly endsAt: Version }>()
  const deleted = new Set<Key>()
  const steps = [...log.items, ...scans.filter(({ at }) => at >= start && at <= log.through)]
  const versionOf = (step: WatchItem | ScanResult): Version => ('at' in step ? step.at : step.version)
  for (const step of steps.sort((a, b) => versionOf(a) - versionOf(b))) {
    const at = versionOf(step)
    if ('at' in step) {
      const scanned = step.entries.filter(({ key }) => spanContains(log, key))
      const wrong = scanned.find(
        ({ key, value }) => !entries.has(key) || Buffer.compare(entries.get(key)!.value, value),
      )
      const extra = [...entries].find(([key, { endsAt }]) => endsAt > at && !scanned.some((one) => one.key === key))
      if (wrong ?? extra) return `differs from a scan at ${at} in ${JSON.stringify(wrong?.key ?? extra?.[0])}`
      continue
    }
    for (const { type, key, value } of step.events) {
      const mustNotExpire = entries.has(key) ? entries.get(key)!.endsAt > at : deleted.has(key)
      if (type === 'expire' && mustNotExpire) return `expires ${JSON.stringify(key)} early or twice at ${at}`
      if (type === 'put') {
        const ttl = ttlOf(key, value)
        // Present entries have an unknown age.
        entries.set(key, { value, endsAt: at === start && Number.isFinite(ttl) ? at : at + ttl })
      } else {
        entries.delete(key)
        deleted.add(key)
      }
    }
  }
  return undefined
}
