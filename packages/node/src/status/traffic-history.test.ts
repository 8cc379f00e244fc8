import { RpcEndpoint } from '@cordillera/rpc'
import { expect, test } from 'vitest'
import { TrafficHistory } from './traffic-history.js'

/** Node 1 is fast, node 2 is slow and has errors, and node 3 does not answer. */
function threeNodes() {
  const time = { seconds: 0, offsetMs: 1e9 }
  const running = new Map<number, { rpc: RpcEndpoint; log: TrafficHistory }>()
  const start = (id: 1 | 2): void => {
    const rpc = new RpcEndpoint(id, {
      isUp: (to) => running.has(to),
      callRpc: (to, name, body) => running.get(to)!.rpc.onRpc(id, name, body),
    })
    const startSeconds = time.seconds
    const total = (perSec: number): number => perSec * (time.seconds - startSeconds)
    const log = new TrafficHistory({
      clock: { now: () => 1_000 * time.seconds, wallMs: () => 1_000 * time.seconds + time.offsetMs },
      rpc,
      members: { nodeIds: () => [1, 2, 3] },
      requests: () => ({
        reads: total(30),
        writes: total(20),
        errors: total(id - 1),
        boundsMs: [10, 50],
        counts: (id === 1 ? [96, 0, 0] : [0, 4, 0]).map(total),
      }),
    })
    running.set(id, { rpc, log })
  }
  start(1)
  start(2)
  const samplesAfter = async (seconds: number, lateNode?: number) => {
    for (let i = 0; i < seconds; i++) {
      time.seconds++
      for (const [id, { log }] of running) if (id !== lateNode) log.onSecond()
    }
    return (await running.get(1)!.log.collect()).samples
  }
  return { time, running, start, samplesAfter }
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

test('the past keeps the requests of a node that has died, and its last step is a gap', async () => {
  const { running, samplesAfter } = threeNodes()
  await samplesAfter(20)
  running.delete(2)
  expect(await samplesAfter(6)).toMatchObject([...Array(11).fill(SAMPLE), { timeMs: 1e9 + 24_000, readsPerSec: 30 }])
  expect((await samplesAfter(286))[0]).toMatchObject(SAMPLE)
})

test.each([1, 2] as const)('a restart of node %i loses no sample, and counts none twice', async (id) => {
  const { start, samplesAfter } = threeNodes()
  await samplesAfter(20)
  start(id)
  expect(await samplesAfter(10)).toMatchObject(Array(15).fill(SAMPLE))
})

test('a node that takes its sample late leaves no dip', async () => {
  const { samplesAfter } = threeNodes()
  await samplesAfter(10)
  await samplesAfter(5, 2)
  expect(await samplesAfter(5)).toMatchObject(Array(10).fill(SAMPLE))
})
