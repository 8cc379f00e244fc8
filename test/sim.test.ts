import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { runScript } from './support/run-script.js'

const SIM = fileURLToPath(new URL('../tools/sim.mjs', import.meta.url))

const sim = (...args: string[]) => runScript(SIM, args)

test('eight seeds pass', async () => {
  const { code, out, err } = await sim('--seeds', '61..68')
  expect(code, out + err).toBe(0)
  expect(out + err).toContain('8 seeds, 0 failed')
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
