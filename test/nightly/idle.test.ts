import { setTimeout as pause } from 'node:timers/promises'
import { keyAtFraction } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { get, put } from '../support/http-client.ts'
import { startCluster } from '../support/scratch.ts'

const RANGES = 1_000
/** Long enough to average out V8's occasional full garbage collections. */
const WINDOW_SECONDS = 30
const FRACTION_MAX = 0.05
const SERVES_AGAIN_MS = 5_000
/** Longer than a store can delay the flush after the last leader transfer. */
const SETTLED_MS = 42_000

test('1,000 idle groups use little CPU and fail over quickly', { timeout: 240_000 }, async () => {
  const cluster = await startCluster({ initialRanges: RANGES })
  const fractions = async (seconds: number): Promise<number[]> => {
    const before = cluster.nodes.map((node) => node.cpuSeconds())
    const startMs = performance.now()
    await pause(seconds * 1000)
    const elapsed = (performance.now() - startMs) / 1000
    return cluster.nodes.map((node, i) => (node.cpuSeconds() - before[i]!) / elapsed)
  }
  // Wait for the initial elections, flushes and rebalancing to finish.
  await eventually('placement settles', () => hasSettled(cluster.nodes[0]!), 120_000)
  const measured = await fractions(WINDOW_SECONDS)
  console.log(
    `CPU, idle, ${RANGES} groups: ${measured.map((fraction) => `${(100 * fraction).toFixed(1)} %`).join(', ')}`,
  )
  for (const fraction of measured) expect(fraction).toBeLessThan(FRACTION_MAX)

  const [killed, ...survivors] = cluster.nodes
  const killedAt = performance.now()
  await killed!.kill()
  await Promise.all(keys.map((key, i) => putSoon(survivors[i % 2]!.url, key)))
  const outageMs = performance.now() - killedAt
  console.log(`killed an idle node: ${keys.length} ranges took writes after ${outageMs.toFixed(0)} ms`)
  expect(outageMs).toBeLessThan(SERVES_AGAIN_MS)
  killed!.start()
  await killed!.waitUntilReady()
  for (const key of keys) expect(await get(killed!.url, key)).toBe(key)
})

/** Returns true if the operators do not change for `SETTLED_MS`. */
async function hasSettled(node: NodeProcess): Promise<boolean> {
  const { operators: before } = await node.json('/v1/admin/operators')
  await pause(SETTLED_MS)
  const { operators: after } = await node.json('/v1/admin/operators')
  return JSON.stringify(after) === JSON.stringify(before)
}

/** One key in about every fourth range. */
const keys = Array.from({ length: 256 }, (_, i) => `${keyAtFraction(i / 256)}-wakes`)

async function putSoon(url: string, key: string): Promise<void> {
  await eventually(`${key} is written`, () => put(url, key, key).then(() => true))
}
