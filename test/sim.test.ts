import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { runScript } from './support/run-script.ts'

const SIM = fileURLToPath(new URL('../tools/sim.ts', import.meta.url))

test('a seed passes', async () => {
  const { code, out, err } = await runScript(SIM, ['--seed', '61'])
  expect(code, out + err).toBe(0)
  expect(out + err).toContain('1 seeds, 0 failed')
})
