import { fileURLToPath } from 'node:url'
import { FAULT_KINDS, UPGRADE_STEPS } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { runScript } from './support/run-script.ts'
import { IS_FULL_SIZE, sized } from './support/sized.ts'

const SIM = fileURLToPath(new URL('../tools/sim.ts', import.meta.url))

const sim = (...args: string[]) => runScript(SIM, args)

const SEEDS = sized(4, 60)
const REPEATED = sized(1, 10)

test(`${SEEDS} seeds pass, and other processes replay them by number and by options`, {
  timeout: 900_000,
}, async () => {
  const { code, out, err } = await sim('--seeds', `1..${SEEDS}`, '--json')
  const lines = out.trim().split('\n')
  const results = lines.map((line) => JSON.parse(line))
  expect(results.filter(({ violations }) => violations.length > 0)).toEqual([])
  expect(code).toBe(0)
  expect(results.map(({ seed }) => seed)).toEqual(Array.from({ length: SEEDS }, (_, i) => i + 1))
  expect(new Set(results.map(({ traceHash }) => traceHash)).size).toBe(SEEDS)
  for (const result of results) {
    expect(result).toMatchObject({ verdict: 'pass', options: { profile: 'swarm' } })
    expect(result.virtualSeconds).toBeGreaterThan(8)
    expect(result.events).toBeGreaterThan(result.operations)
    expect(result.operations).toBeGreaterThan(50)
  }
  const faults = new Set(results.flatMap((result) => Object.keys(result.faults)))
  // Four seeds are too few to draw every kind.
  const kinds = [...FAULT_KINDS, 'sick-follower'].filter((kind) => UPGRADE_STEPS.every((step) => step !== kind))
  if (IS_FULL_SIZE) expect(faults).toEqual(new Set(kinds))
  expect(err.trim().split('\n').at(-1)).toMatch(
    /^\d+ seeds, 0 failed; median \d+ ms of CPU over \d+ busy three-node seeds; .* [\d.]+ in the idlest seed$/,
  )

  const byNumber = await sim('--seeds', `${SEEDS - REPEATED + 1}..${SEEDS}`, '--json')
  expect(byNumber.out.trim().split('\n')).toEqual(lines.slice(-REPEATED))
  const { options, traceHash } = results[1]
  const byOptions = await sim('--options', JSON.stringify(options), '--json')
  expect(JSON.parse(byOptions.out).traceHash).toBe(traceHash)
})

test.each([
  ['--seed', 'x'],
  ['--seeds', '5..1'],
  ['--seed', '1..2'],
  ['--profile', 'storm'],
  ['--options', '{'],
  ['--options', '{"seed":1}'],
  ['--options', 'null'],
  ['--unknown'],
])('refuses %s %s', async (...args) => {
  const { code, out, err } = await sim(...args)
  expect([code, out]).toEqual([2, ''])
  expect(err).toContain('npm run sim')
})
