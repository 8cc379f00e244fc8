import { keyAfter, LocalProtocolVersion } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { byStart, decodeWriteBlock, type KeySpan, type SpanSince, spanAt, subtractSpans } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { expect, it } from 'vitest'
import type { WatchContext } from '../watch-context.js'
import { WatchedSpanRecorder } from './watched-span-recorder.js'

const WIDE = { start: 'k\0a', end: 'k\0z', since: 1 }
const RESTORED = { start: 'k\0m1', end: 'k\0m2' }
const GRANTED = { start: 'k\0m', end: 'k\0n' }

/** The step that resets `RESTORED` in a range that records `WIDE` and some other spans. */
function resetAmong(otherCount: number, granted: KeySpan | undefined) {
  const others = Array.from({ length: otherCount }, (_, i) => ({
    start: `k\0z${1_000 + i}`,
    end: `k\0z${1_001 + i}`,
    since: 2 + i,
  }))
  const leader = {
    descriptor: { rangeId: 2, epoch: { version: 1 }, start: 'k\0', end: null },
    shared: { protocol: new LocalProtocolVersion() },
    state: { metadata: { recording: { spans: [WIDE, ...others] } } },
  } as unknown as Replica
  const blocks: Uint8Array[] = []
  const replicas = { execute: ({ block }: { block: Uint8Array }) => blocks.push(block) }
  const recorder = new WatchedSpanRecorder({ clock: new ManualClock(), replicas } as unknown as WatchContext)
  recorder.tryReset(leader, RESTORED, 1_000, granted)
  return decodeWriteBlock(blocks[0]!).commands[0]
}

it.each([
  ['only its span', 0, GRANTED, RESTORED],
  ['a whole recorded span if there are too many', 512, undefined, { start: WIDE.start, end: WIDE.end }],
  ["nothing outside of the user's grant even then", 512, GRANTED, GRANTED],
])('a reset covers %s', (_, otherCount, granted, reset) => {
  expect(resetAmong(otherCount, granted)).toMatchObject({ step: { added: [reset], dropped: [reset] } })
})

/** A range of all keyspaces, which applies each step at once. */
function oneRange() {
  const recording = { spans: [] as SpanSince[] }
  const leader = {
    descriptor: { rangeId: 2, epoch: { version: 1 }, start: '\x01', end: null },
    shared: { protocol: new LocalProtocolVersion() },
    state: { metadata: { recording } },
    isReadyLeader: true,
  } as unknown as Replica
  let version = 0
  const execute = ({ block }: { block: Uint8Array }, done: () => void): void => {
    const { step } = decodeWriteBlock(block).commands[0] as unknown as { step: Record<'added' | 'dropped', KeySpan[]> }
    const since = ++version
    const kept = subtractSpans(recording.spans, step.dropped)
    recording.spans = [...kept, ...subtractSpans(step.added, kept).map((span) => ({ ...span, since }))].sort(byStart)
    done()
  }
  let nowMs = 0
  const recorder = new WatchedSpanRecorder({
    clock: { now: () => nowMs },
    replicas: { execute, replicas: () => [leader] },
    stateStore: { changes: { limits: { watchHistoryMs: 0 } } },
  } as unknown as WatchContext)
  return {
    recorded: () => recording.spans,
    record: (spans: readonly KeySpan[]) => recorder.record(leader, spans),
    endPeriod(watched: readonly KeySpan[]): void {
      recorder.onWatched(watched)
      nowMs += 3_600_000
      recorder.onSecond()
    },
  }
}

const only = (key: string): KeySpan => ({ start: key, end: keyAfter(key) })
const counted = (i: number): string => String(i).padStart(8, '0')
const scattered = (i: number): string => (Math.imul(i, 2654435761) >>> 0).toString(16).padStart(8, '0')
/** It sorts between the watched keys of each test. */
const DOCUMENT = 'k\0!docs!1'

it.each<[string, number, (i: number) => string]>([
  ['in twenty keyspaces', 20, (i) => `${String.fromCharCode(97 + i)}\0!index!1`],
  ['of counted keys in two indexes', 2_000, (i) => `k\0!${i % 2 ? 'age' : 'owner'}!${counted(i >> 1)}`],
  ['of scattered keys in two indexes', 2_000, (i) => `k\0!${i % 2 ? 'age' : 'owner'}!${scattered(i)}`],
])('watches %s keep their history, and record no documents', async (_, count, keyOf) => {
  const { record, recorded } = oneRange()
  const keys = [...Array.from({ length: count }, (_, i) => keyOf(i)), 'k\0config', 'other\0a']
  const since: number[] = []
  for (const key of keys) {
    await record([only(key)])
    since.push(spanAt(recorded(), key)!.since)
  }
  expect(keys.map((key) => spanAt(recorded(), key)!.since)).toEqual(since)
  expect(spanAt(recorded(), DOCUMENT)).toBeUndefined()
  expect(recorded().length).toBeLessThan(256)
})

it('stops recording the keys of an ended watch while many others go on', async () => {
  const { record, recorded, endPeriod } = oneRange()
  const watched = Array.from({ length: 100 }, (_, i) => only(`k\0!${i < 50 ? 'age' : 'owner'}!${counted(i)}`))
  await record([{ start: 'k\0', end: 'k\x01' }])
  endPeriod(watched)
  expect(spanAt(recorded(), DOCUMENT)).toBeUndefined()
  expect(subtractSpans(watched, recorded())).toEqual([])
  expect(new Set(recorded().map(({ since }) => since))).toEqual(new Set([1]))
})
