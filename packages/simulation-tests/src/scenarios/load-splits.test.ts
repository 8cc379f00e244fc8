import type { SimulatedClusterOptions } from '@cordillera/simulator'
import { afterEach, expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { CpuBoundClients, type CpuBoundOptions } from '../testing/cpu-bound-clients.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { PREFIX } from '../workloads/requests.js'

let cluster: SimulatedCluster
let clients: CpuBoundClients

const KINDS = ['order', 'product', 'session', 'user']
const KEYS = Array.from({ length: 987 }, (_, i) => `${PREFIX}${KINDS[Math.floor(i / 250)]}:${1_000 + i}`)
/** Cycles through the keys in a scattered order. */
const ordinaryKey = (turn: number): string => KEYS[(turn * 377) % KEYS.length]!
/**
 * Four equally busy keys split into exact halves and quarters. Among many keys, the sample misses
 * the middle by a few percent, and the larger half then limits the rate.
 */
const oneOfFourKeys = (turn: number): string => `${PREFIX}${KINDS[turn % KINDS.length]}:1000`

const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 20_000)
const operators = () => settle(cluster.nodes()[0]!.placement.operators())
const userRanges = async () => (await settle(cluster.nodes()[0]!.ranges({}))).ranges.slice(1)
const isSampling = () => cluster.machines.some(({ replicas }) => replicas.some(({ sampler }) => sampler !== undefined))

async function start(options: Partial<SimulatedClusterOptions>, load: Partial<CpuBoundOptions> = {}): Promise<void> {
  cluster = new SimulatedCluster({ seed: 1, runTurns: eventLoopTurns, ranges: 1, ...options })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  await cluster.clock.run(15_000)
  clients = new CpuBoundClients(cluster, {
    inFlight: 1_200,
    writeFraction: 0,
    pauseMs: 0,
    nextKey: ordinaryKey,
    ...load,
  })
}

async function rateOver(seconds: number): Promise<number> {
  const before = clients.completed
  await cluster.clock.run(seconds * 1_000)
  return (clients.completed - before) / seconds
}

afterEach(async () => {
  await settle(clients.stop())
  expect(cluster.failures).toEqual([])
})

// The operations in flight stay the same, so more ranges have smaller batches.
for (const { nodes, leaders, gain, tags } of [
  { nodes: 3, leaders: 3, gain: 2, tags: [] },
  // Four equal parts stay whole, because a fifth leader would not pay for its smaller batches.
  { nodes: 5, leaders: 4, gain: 2.3, tags: ['nightly'] },
]) {
  test(`${nodes} machines spread a load within two and a half minutes, and then stay calm`, { tags }, async () => {
    await start({ nodes }, { nextKey: oneOfFourKeys })
    const before = await rateOver(5)
    await cluster.clock.run(145_000)
    const made = await operators()
    expect(await rateOver(30)).toBeGreaterThan(gain * before)
    expect(await operators()).toEqual(made)
    const ranges = await userRanges()
    expect(new Set(ranges.map(({ leader }) => leader)).size).toBeGreaterThanOrEqual(leaders)
    expect(ranges.length).toBeLessThanOrEqual(4 * nodes)
  })
}

test('with rangeSplitEagerly, writes on one machine spread over all leaders', { timeout: 60_000 }, async () => {
  await start({ isOneHost: true }, { writeFraction: 1, pauseMs: 300, isThroughLeader: true })
  await settle(cluster.nodes()[0]!.placement.setSettings({ rangeSplitEagerly: true }))
  await cluster.clock.run(50_000)
  const ranges = await userRanges()
  expect(new Set(ranges.map(({ leader }) => leader)).size).toBe(3)
  expect(ranges.length).toBeLessThanOrEqual(6)
})

test('the halves merge once the load has long gone', { timeout: 60_000 }, async () => {
  await start({})
  await cluster.clock.run(40_000)
  await settle(clients.stop())
  await cluster.clock.run(240_000)
  expect((await userRanges()).length).toBeGreaterThan(1)
  // The three parts need two merges, and each waits until the peak of the load is forgotten.
  await cluster.clock.run(480_000)
  expect(await userRanges()).toHaveLength(1)
})

test.each([
  { code: 'ONE_MACHINE', samples: false, options: { isOneHost: true }, load: {} },
  { code: 'LEADER_NOT_BUSY', samples: false, options: {}, load: { inFlight: 100, pauseMs: 50 } },
  { code: 'WOULD_NOT_PAY', samples: true, options: {}, load: { writeFraction: 1 } },
  { code: 'SMALL_BATCHES', samples: true, options: {}, load: { writeFraction: 1, inFlight: 256 } },
  { code: 'LEADER_IS_GATEWAY', samples: true, options: {}, load: { isThroughLeader: true } },
  { code: 'ONE_HOT_KEY', samples: true, options: {}, load: { nextKey: () => KEYS[0]! } },
  {
    code: 'MOVING_KEYS',
    samples: true,
    options: {},
    load: { nextKey: (turn: number) => `${PREFIX}${1_000_000 + (turn >> 6)}` },
  },
])(
  'a busy range stays whole, and explain says $code',
  { timeout: 60_000 },
  async ({ code, samples, options, load }) => {
    await start(options, load)
    await cluster.clock.run(40_000)
    expect(await operators()).toEqual([])
    expect(isSampling()).toBe(samples)
    const { decisions } = await settle(cluster.nodes()[0]!.placement.explain(2))
    expect(decisions).toContainEqual(expect.objectContaining({ kind: 'split', verdict: 'no', code }))
  },
)
