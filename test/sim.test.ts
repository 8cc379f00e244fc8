import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { runScript } from './support/run-script.js'

const SIM = fileURLToPath(new URL('../tools/sim.mjs', import.meta.url))

const sim = (...args: string[]) => runScript(SIM, args)

test('four seeds pass', async () => {
  const { code, out, err } = await sim('--seeds', '61..64')
  expect(code, out + err).toBe(0)
  expect(out + err).toContain('4 seeds, 0 failed')
})
