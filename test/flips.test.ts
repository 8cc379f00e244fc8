import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { runScript } from './support/run-script.ts'

const CAMPAIGN = fileURLToPath(new URL('../tools/flips/run.ts', import.meta.url))

// The nightly part `flips` runs 1,000 seeds. Seed 8 takes a cluster.
test('a flipped bit in a table reaches no backup and no other replica', async () => {
  const { code, out, err } = await runScript(CAMPAIGN, ['--seeds', '1..15'])
  expect(code, out + err).toBe(0)
})
