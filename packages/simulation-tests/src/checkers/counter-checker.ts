import type { Key, Version } from '@cordillera/base'
import { expiryOf } from '@cordillera/ranges'

/**
 * A call that stores no event adds this much. All events together add less, so a counter's value
 * shows both the sum of its events and the number of those other calls.
 */
export const BARE_AMOUNT = 1_000_000

/** An event that the final scan has found. */
export interface StoredEvent {
  readonly key: Key
  readonly version: Version
  /** The amount that its call added to each counter. */
  readonly amounts: ReadonlyMap<Key, number>
}

/** A counter as a scan, a watch or a transaction saw it. */
export interface CounterReading {
  readonly key: Key
  readonly at: Version
  /** Undefined if the key was absent. */
  readonly value: number | undefined
  readonly expiresAt?: Version | undefined
}

/**
 * Checks that every reading is the sum of the events up to its version, and returns the first
 * violation. A counter with a time to live sums only the events since it was last created, which is
 * one time to live before its expiry.
 */
export function checkCounters(
  events: readonly StoredEvent[],
  readings: readonly CounterReading[],
  ttlMsOf: (key: Key) => number | undefined,
): string | undefined {
  const previous = new Map<Key, CounterReading>()
  for (const reading of [...readings].sort((a, b) => a.at - b.at)) {
    const ttlMs = ttlMsOf(reading.key)
    const fault = checkSum(reading, events, ttlMs) ?? checkStep(previous.get(reading.key), reading, ttlMs)
    if (fault !== undefined) return `at ${reading.at}, ${JSON.stringify(reading.key)} ${fault}`
    previous.set(reading.key, reading)
  }
  return undefined
}

function checkSum(reading: CounterReading, events: readonly StoredEvent[], ttlMs?: number): string | undefined {
  const { key, at, value, expiresAt } = reading
  if (value === undefined && ttlMs !== undefined) return undefined
  if (value !== undefined && (expiresAt === undefined) !== (ttlMs === undefined)) return `expires at ${expiresAt}`
  const createdAt = createdAtOf(reading, ttlMs)
  if (createdAt > at || (expiresAt ?? Number.POSITIVE_INFINITY) <= at) return `expires at ${expiresAt}`
  let sum = 0
  for (const { version, amounts } of events) if (version >= createdAt && version <= at) sum += amounts.get(key) ?? 0
  return (value ?? 0) % BARE_AMOUNT === sum ? undefined : `is ${value}, but its events add up to ${sum}`
}

/** Until it expires, a counter keeps its expiry and never falls. */
function checkStep(before: CounterReading | undefined, reading: CounterReading, ttlMs?: number): string | undefined {
  if (before?.value === undefined) return undefined
  const { at, value, expiresAt } = reading
  const hasExpired = (value === undefined ? at : createdAtOf(reading, ttlMs)) >= (before.expiresAt ?? at + 1)
  if (hasExpired) return undefined
  if (expiresAt !== before.expiresAt) return `expires at ${expiresAt} instead of ${before.expiresAt}`
  return (value ?? 0) >= before.value ? undefined : `fell from ${before.value} to ${value}`
}

function createdAtOf({ expiresAt }: CounterReading, ttlMs?: number): Version {
  return expiresAt === undefined ? 0 : expiryOf(expiresAt, -ttlMs!)
}
