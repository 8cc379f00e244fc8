import type { Calls } from '@cordillera/rpc'
import { expect, test } from 'vitest'
import { TrafficLog } from './traffic-log.js'

/** Node 1 is fast, node 2 is slow and has errors, and node 3 does not answer. */
function threeNodes() {
  const time = { seconds: 0, offsetMs: 1e9 }
  const handlers = new Map<number, () => unknown>()
  const logs = [
    [96, 0, 0],
    [0, 4, 0],
  ].map((perSec, i) => {
    const handle = (_: unknown, handler: () => unknown) => handlers.set(i + 1, handler)
    return new TrafficLog({
      clock: { now: () => 1_000 * time.seconds, wallMs: () => 1_000 * time.seconds + time.offsetMs },
      calls: { self: i + 1, handle, tryAsk: async (node: number) => handlers.get(node)?.() } as unknown as Calls,
      members: { nodeIds: () => [1, 2, 3] },
      requests: () => ({
        reads: 30 * time.seconds,
        writes: 20 * time.seconds,
        errors: i * time.seconds,
        boundsMs: [10, 50],
        counts: perSec.map((n) => n * time.seconds),
      }),
    })
  })
  const samplesAfter = async (seconds: number) => {
    for (let i = 0; i < seconds; i++) {
      time.seconds++
      for (const log of logs) log.onSecond()
    }
    return (await logs[0]!.collect()).samples
  }
  return { time, samplesAfter }
}

const SAMPLE = { readsPerSec: 60, writesPerSec: 40, errorsPerSec: 1, p50Ms: 5.2, p99Ms: 40 }

test('rates and percentiles cover all nodes that answer, for five minutes', async () => {
  expect(await threeNodes().samplesAfter(400)).toMatchObject(Array(149).fill(SAMPLE))
})

test('a clock that jumps back counts no moment twice', async () => {
  const { time, samplesAfter } = threeNodes()
  await samplesAfter(20)
  time.offsetMs -= 10_000
  expect(await samplesAfter(10)).toMatchObject(Array(10).fill(SAMPLE))
})
