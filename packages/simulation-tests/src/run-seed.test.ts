import { assert } from '@cordillera/base'
import type { Profile, RunTurns } from '@cordillera/simulator'
import { expect, onTestFinished, test, vi } from 'vitest'
import { LIVENESS_MS } from './after-healing.js'
import { runSeed } from './run-seed.js'
import { drawOptions } from './seed-options.js'
import { eventLoopTurns } from './testing/event-loop-turns.js'
import type { SeedOptions } from './workloads/read-options.js'
import { TransactionWorkload } from './workloads/transaction-workload.js'

/** Aborts the run when its test ends, so that a livelock cannot starve later tests. */
const runOf = (options: SeedOptions, signal: AbortSignal) => {
  const runTurns: RunTurns = (turn) =>
    eventLoopTurns(() => {
      signal.throwIfAborted()
      return turn()
    })
  return runSeed({ options, runTurns })
}

const run = (seed: number, profile: Profile, faultsMs: number, signal: AbortSignal) =>
  runOf({ ...drawOptions(seed, profile), faultsMs }, signal)

test('equal seeds give identical runs, and different seeds do not', { tags: 'nightly' }, async ({ signal }) => {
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
  const report = runSeed({ options: drawOptions(1, 'calm'), runTurns: eventLoopTurns })
  expect(() => assert(false, 'planted')).toThrow()
  expect((await report).violations).toEqual([expect.stringContaining('planted')])
})

test('the final check of spans waits for the removal of a replica that missed its merge', async ({ signal }) => {
  // In this seed, a node restarts with an older state database in the middle of a merge.
  expect((await runOf(drawOptions(10_111, 'counters'), signal)).violations).toEqual([])
})

test('the final check of transactions waits for keys that stay blocked for a while', async ({ signal }) => {
  const blockedMs = LIVENESS_MS / 2
  let waitedMs = 0
  const { check } = TransactionWorkload.prototype
  const spy = vi.spyOn(TransactionWorkload.prototype, 'check')
  onTestFinished(() => spy.mockRestore())
  // A paused majority stands in for the intent of a dead coordinator, whose lifetime varies.
  spy.mockImplementation(async function (this: TransactionWorkload, timeoutMs) {
    const { clock, machines } = this.cluster
    const startMs = clock.now()
    for (const machine of machines.slice(1)) {
      machine.pause()
      clock.after(blockedMs, () => machine.resume())
    }
    await check.call(this, timeoutMs)
    waitedMs = clock.now() - startMs
  })
  const small = { nodes: 3, ranges: 1, faultsMs: 500, transactions: { clients: 1, accounts: 3 } }
  expect((await runOf({ ...drawOptions(1, 'calm'), ...small }, signal)).violations).toEqual([])
  expect(waitedMs).toBeGreaterThanOrEqual(blockedMs)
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

test('clients read nothing stale from deposed leaders and oracles', async ({ signal }) => {
  const { seed, profile, workload, delays, log, state } = drawOptions(1, 'calm')
  const faults = { frequencies: { depose: 1 }, pauseMsMax: 2_000, durationMsMax: 1 }
  const small = { nodes: 3, ranges: 2, faultsMs: 7_000, workload: { ...workload, clients: 4, thinkMsMax: 120 } }
  const report = await runOf({ seed, profile, delays, log, state, faults, sharedClients: 3, ...small }, signal)
  expect(report.violations).toEqual([])
  expect(report.faults.get('depose')).toBeGreaterThan(1)
})

test.for([1, 2])('the model explains the etcd API in seed %i', async (seed, { signal }) => {
  const { violations, etcd } = await run(seed, 'etcd', 10_000, signal)
  expect(violations).toEqual([])
  expect(etcd!.unchecked).toBe(0)
  expect(etcd!.events).toBeGreaterThan(20)
})

test('counters are the sums of their events, while their ranges change', async ({ signal }) => {
  const { violations, counters } = await run(7, 'counters', 10_000, signal)
  expect(violations).toEqual([])
  const { inOneRange, countersInOneRange, countersApart, readings } = counters!
  expect(Math.min(inOneRange + countersInOneRange + countersApart, readings)).toBeGreaterThan(20)
})

test('stocks stay within their bounds, and each refusal is earned', async ({ signal }) => {
  const { violations, stocks } = await run(2, 'counters', 5_000, signal)
  expect(violations).toEqual([])
  expect(Math.min(...Object.values(stocks!))).toBeGreaterThan(5)
})
