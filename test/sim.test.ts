import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { runScript } from './support/run-script.js'

const SIM = fileURLToPath(new URL('../tools/sim.mjs', import.meta.url))

const sim = (...args: string[]) => runScript(SIM, args)

test('a few seeds pass', async ({ task }) => {
  const count = task.file.projectName === 'quick' ? 1 : 4
  const { code, out, err } = await sim('--seeds', `61..${60 + count}`)
  expect(code, out + err).toBe(0)
  expect(out + err).toContain(`${count} seeds, 0 failed`)
})
