import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'

const SUITE = fileURLToPath(new URL('support/abstract-level-suite.mjs', import.meta.url))
const run = promisify(execFile)

test.each([
  ['embedded', 'an embedded node'],
  ['members', 'a cluster of three nodes in one process'],
  ['connect', 'a client of three processes'],
])("abstract-level's own suite passes: %s", { timeout: 300_000 }, async (kind, what) => {
  const { stdout } = await run(process.execPath, [SUITE, kind], { maxBuffer: 64 << 20 })
  const [last] = stdout.trimEnd().split('\n').slice(-1)
  console.log(`abstract-level's suite on ${what}: ${last}`)
  const [, tests, assertions, failed] = /^(\d+) tests, (\d+) assertions, (\d+) failed/.exec(last!)!.map(Number)
  expect(failed, stdout).toBe(0)
  // Lower counts would mean that tests were skipped.
  expect(tests).toBeGreaterThanOrEqual(1_400)
  expect(assertions).toBeGreaterThanOrEqual(4_500)
})
