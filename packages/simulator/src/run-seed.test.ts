import { readFileSync } from 'node:fs'
import { assert } from '@cordillera/base'
import { expect, test } from 'vitest'
import type { RunTurns } from './environment/virtual-clock.js'
import { runSeed } from './run-seed.js'
import { drawOptions, type Profile, type SeedOptions } from './seed-options.js'
import { turnsOfNode } from './testing/turns-of-node.js'

/** Real time per seed. A run usually takes one to ten seconds. */
const TIMEOUT_MS = 120_000

/** Aborts the run when its test ends, so that a livelock cannot starve later tests. */
const runOf = (options: SeedOptions, signal: AbortSignal) => {
  const runTurns: RunTurns = (turn) =>
    turnsOfNode(() => {
      signal.throwIfAborted()
      return turn()
    })
  return runSeed({ options, runTurns })
}

const run = (seed: number, profile: Profile, faultsMs: number, signal: AbortSignal) =>
  runOf({ ...drawOptions(seed, profile), faultsMs }, signal)

const regressions: { found: string; options: SeedOptions }[] = JSON.parse(
  readFileSync(new URL('../regressions.json', import.meta.url), 'utf8'),
)

// Shrunk runs that once found a bug. Vitest also fails on unhandled rejections.
test.for(regressions)('regression: $found', { timeout: TIMEOUT_MS }, async (regression, { signal }) => {
  expect((await runOf(regression.options, signal)).violations).toEqual([])
})

test('equal seeds give identical runs, and different seeds do not', async ({ signal }) => {
  const [first, again, other] = [
    await run(77, 'swarm', 5_000, signal),
    await run(77, 'swarm', 5_000, signal),
    await run(78, 'swarm', 5_000, signal),
  ]
  expect(again.traceHash).toBe(first.traceHash)
  expect(again.history).toEqual(first.history)
  expect(other.traceHash).not.toBe(first.traceHash)
})

test('a failed assertion fails the run, even if it is caught', async () => {
  const report = runSeed({ options: drawOptions(1, 'calm'), runTurns: turnsOfNode })
  expect(() => assert(false, 'planted')).toThrow()
  expect((await report).violations).toEqual([expect.stringContaining('planted')])
})

test('a run with slow reads reaches the engine asynchronously', async ({ signal }) => {
  const state = { flushBytes: 4 << 10, flushMs: 100 }
  const report = await runOf({ ...drawOptions(2, 'calm'), faultsMs: 3_000, slowReadMsMax: 30, state }, signal)
  expect(report.violations).toEqual([])
  expect(report.slowReads).toBeGreaterThan(100)
})

test('faults are counted and can be left out individually', async ({ signal }) => {
  const options = { ...drawOptions(5, 'network'), faultsMs: 5_000 }
  const without = (leftOut: readonly number[]) => runOf({ ...options, faults: { ...options.faults, leftOut } }, signal)
  const { faultsDrawn } = await runOf(options, signal)
  expect(faultsDrawn).toBeGreaterThan(3)
  const none = await without(Array.from({ length: faultsDrawn }, (_, i) => i))
  expect(none.faultsDrawn).toBe(faultsDrawn)
  expect([...none.faults]).toEqual([])
  const last = await without(Array.from({ length: faultsDrawn - 1 }, (_, i) => i))
  expect([...last.faults.values()]).toEqual([1])
})

test.for([1, 2])('the model explains the etcd API in seed %i', async (seed, { signal }) => {
  const { violations, etcd } = await run(seed, 'etcd', 10_000, signal)
  expect(violations).toEqual([])
  expect(etcd!.unchecked).toBe(0)
  expect(etcd!.events).toBeGreaterThan(20)
})
