import { expect, test } from 'vitest'
import { runSeed } from '../run-seed.js'
import { drawOptions } from '../seed-options.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

test('clients wait for a small budget, are served, and give everything back', async () => {
  const { seed, profile, faults, workload, delays, log, state } = drawOptions(1, 'calm')
  const clients = { workload, sharedClients: 1, hasCutOffClients: true, budgetBytes: 96 << 10 }
  const options = { seed, profile, faults, delays, log, state, nodes: 3, ranges: 4, faultsMs: 3_000, ...clients }
  const { violations, memoryWaits } = await runSeed({ options, runTurns: eventLoopTurns })
  expect(violations).toEqual([])
  expect(memoryWaits).toBeGreaterThan(0)
})
