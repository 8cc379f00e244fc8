import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import type { FlipReport } from './support/flip-table-bits.ts'
import { runScript } from './support/run-script.ts'

/** Tests the binary that the built package loads here. The nightly part `binaries` tries the others. */
async function flipBits(...args: string[]): Promise<FlipReport> {
  const { code, out, err } = await runScript(
    fileURLToPath(new URL('support/flip-table-bits.ts', import.meta.url)),
    args,
  )
  expect(code, err).toBe(0)
  return JSON.parse(out)
}

test('a damaged block fails every kind of read, and no compaction copies it', async () => {
  const refused = ['getSync', 'get', 'getMany', 'has', 'iterator']
  expect(await flipBits()).toEqual({ flips: 1, refused, wrong: [], isMapped: false })
})

test('the ordinary classic-level is untouched, and misreads the same block', async () => {
  const wrong = ['getSync', 'get', 'getMany', 'has', 'iterator', 'compaction']
  expect(await flipBits('--stock')).toMatchObject({ refused: [], wrong })
})
