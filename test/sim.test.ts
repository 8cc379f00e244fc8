import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { compiled } from '../tools/paths.js'
import { runScript } from './support/run-script.js'

const SIM = fileURLToPath(compiled('tools/sim.ts'))

test('a seed passes', async () => {
  const { code, out, err } = await runScript(SIM, ['--seed', '61'])
  expect(code, out + err).toBe(0)
  expect(out + err).toContain('1 seeds, 0 failed')
})
