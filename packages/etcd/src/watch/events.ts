import { type Key, NO_BYTES, type Version } from '@cordillera/base'
import type { WatchItem } from '@cordillera/router'
import type { CountBytes } from '../call.js'
import type { SnapshotReader } from '../etcd-backend.js'
import { type Event, EventType, type KeyValue, WatchFilter } from '../messages.js'
import { clientKey, storedKey, toKeyValue } from '../rows.js'

/** The usual size of a message. Most clients refuse more than 4 MiB. */
const MESSAGE_BYTES = 1 << 20
/** An upper bound on the encoded numbers and tags of a key-value pair. */
const OVERHEAD_BYTES = 64
/** The sizes of previous values are unknown, so only small ones allow many reads at once. */
const READS = { first: 16, max: 128 }

/** Translates the changes from `startRevision` on, without their previous values. */
export function eventsOf(items: readonly WatchItem[], startRevision: number, filters: ReadonlySet<number>): Event[] {
  const events: Event[] = []
  for (const { version, events: changes } of items) {
    if (version < startRevision) continue
    for (const { type, key, value } of changes) {
      if (filters.has(type === 'put' ? WatchFilter.NOPUT : WatchFilter.NODELETE)) continue
      if (type === 'put') events.push({ type: EventType.PUT, kv: toKeyValue(key, { version, value }) })
      else events.push({ type: EventType.DELETE, kv: tombstone(key, version) })
    }
  }
  return events
}

/** The first events that fill one message. It never divides a revision. */
export function firstMessage(events: readonly Event[]): readonly Event[] {
  let count = 0
  for (let bytes = 0; !endsMessage(events, count, bytes); count++) bytes += eventBytes(events[count]!)
  return events.slice(0, count)
}

/**
 * Like {@link firstMessage}, but adds the previous values. Fails like the reader or `count`.
 *
 * Reads of one snapshot share a request. So if the events are `isComplete`, which means that no
 * filter has dropped any, it reads just before the first one and takes the rest from the events.
 */
export async function firstMessageWithPrevious(
  events: readonly Event[],
  isComplete: boolean,
  readerAt: (at: Version) => Pick<SnapshotReader, 'get'>,
  count: CountBytes,
): Promise<readonly Event[]> {
  const earlier = isComplete ? earlierEntries(events) : undefined
  const withPrevious = async ({ type, kv }: Event): Promise<Event> => {
    if (kv.version === 1) return { type, kv }
    const known = earlier?.get(kv)
    // A restored or imported key keeps its version, although it may have been absent.
    if (known !== undefined) return known.version === 0 ? { type, kv } : { type, kv, prevKv: known }
    const key = storedKey(kv.key)
    const entry = await readerAt((isComplete ? events[0]!.kv : kv).modRevision - 1).get(key)
    return entry === undefined ? { type, kv } : { type, kv, prevKv: toKeyValue(key, entry) }
  }
  const message: Event[] = []
  let bytes = 0
  let reads = READS.first
  for (;;) {
    const wanted = events.slice(message.length, message.length + reads)
    let room = MESSAGE_BYTES
    let largest = 1
    // Values that are larger than expected are dropped as they arrive, and read again later.
    const keepIfRoom = (event: Event): Event | undefined => {
      const { kv, prevKv } = event
      if (prevKv === undefined || prevKv === earlier?.get(kv)) return event
      room -= prevKv.value.length
      largest = Math.max(largest, prevKv.value.length)
      return room >= 0 || wanted.length === 1 ? event : undefined
    }
    for (const event of await Promise.all(wanted.map((event) => withPrevious(event).then(keepIfRoom)))) {
      if (event === undefined) break
      count(eventBytes(event))
      message.push(event)
      bytes += eventBytes(event)
      if (endsMessage(events, message.length, bytes)) return message
    }
    reads = Math.min(READS.max, 2 * reads, Math.max(1, Math.floor(MESSAGE_BYTES / largest)))
  }
}

/** Maps the entry of each event to that of the last earlier event with the same key. */
function earlierEntries(events: readonly Event[]): Map<KeyValue, KeyValue | undefined> {
  const latest = new Map<Key, KeyValue>()
  const earlier = new Map<KeyValue, KeyValue | undefined>()
  for (const { kv } of events) {
    const key = storedKey(kv.key)
    earlier.set(kv, latest.get(key))
    latest.set(key, kv)
  }
  return earlier
}

/** Divides a message, even within a revision. Only a fragment of one event exceeds 1 MiB. */
export function fragmentsOf(events: readonly Event[]): Event[][] {
  const fragments: Event[][] = []
  let room = 0
  for (const event of events) {
    if (eventBytes(event) > room) {
      fragments.push([])
      room = MESSAGE_BYTES
    }
    fragments.at(-1)!.push(event)
    room -= eventBytes(event)
  }
  return fragments
}

export function eventBytes({ kv, prevKv }: Event): number {
  const bytes = OVERHEAD_BYTES + kv.key.length
  return bytes + kv.value.length + (prevKv === undefined ? 0 : bytes + prevKv.value.length)
}

function endsMessage(events: readonly Event[], count: number, bytes: number): boolean {
  if (count === events.length) return true
  return bytes >= MESSAGE_BYTES && events[count]!.kv.modRevision > events[count - 1]!.kv.modRevision
}

function tombstone(key: Key, modRevision: Version): KeyValue {
  return { key: clientKey(key), createRevision: 0, modRevision, version: 0, value: NO_BYTES, lease: 0n }
}
