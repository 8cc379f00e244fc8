import { LocalProtocolVersion, ManualClock } from '@cordillera/base'
import { decodeWriteBlock, type KeySpan } from '@cordillera/ranges'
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
  ['a whole recorded span if there are too many', 128, undefined, { start: WIDE.start, end: WIDE.end }],
  ["nothing outside of the user's grant even then", 128, GRANTED, GRANTED],
])('a reset covers %s', (_, otherCount, granted, reset) => {
  expect(resetAmong(otherCount, granted)).toMatchObject({ step: { added: [reset], dropped: [reset] } })
})
