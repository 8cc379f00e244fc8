import { fileURLToPath } from 'node:url'
import { FAULT_KINDS, UPGRADE_STEPS } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { runScript } from './support/run-script.js'

const SIM = fileURLToPath(new URL('../tools/sim.mjs', import.meta.url))

const sim = (...args: string[]) => runScript(SIM, args)

test('60 seeds pass, and 10 of them give identical results in two processes', {
  timeout: 900_000,
}, async () => {
  const runs = await Promise.all([sim('--seeds', '1..35', '--json'), sim('--seeds', '26..60', '--json')])
  const [one, other] = runs.map(({ out }) => out.trim().split('\n'))
  expect(other!.slice(0, 10)).toEqual(one!.slice(25))
  const results = [...one!, ...other!.slice(10)].map((line) => JSON.parse(line))
  expect(results.filter(({ violations }) => violations.length > 0)).toEqual([])
  expect(runs.map(({ code }) => code)).toEqual([0, 0])
  expect(results.map(({ seed }) => seed)).toEqual(Array.from({ length: 60 }, (_, i) => i + 1))
  expect(new Set(results.map(({ traceHash }) => traceHash)).size).toBe(60)
  for (const result of results) {
    expect(result).toMatchObject({ verdict: 'pass', options: { profile: 'swarm' } })
    expect(result.virtualSeconds).toBeGreaterThan(8)
    expect(result.events).toBeGreaterThan(result.operations)
    expect(result.operations).toBeGreaterThan(50)
  }
  const faults = new Set(results.flatMap((result) => Object.keys(result.faults)))
  expect(faults.size).toBe(FAULT_KINDS.length - UPGRADE_STEPS.length)
  for (const { err } of runs) {
    const summary = err.trim().split('\n').at(-1)
    expect(summary).toMatch(
      /^35 seeds, 0 failed; median \d+ ms of CPU over \d+ busy three-node seeds; .* [\d.]+ in the idlest seed$/,
    )
    console.log(summary)
  }
})

test('the printed options replay the same run', async () => {
  const seed = await sim('--seed', '7', '--json')
  const { options, traceHash } = JSON.parse(seed.out)
  const again = await sim('--options', JSON.stringify(options), '--json')
  expect(JSON.parse(again.out).traceHash).toBe(traceHash)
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
