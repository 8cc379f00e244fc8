import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect } from 'vitest'
import { scratchDirectory } from './scratch.ts'

const SUITE = fileURLToPath(new URL('abstract-level-suite.ts', import.meta.url))

export async function expectSuiteToPass(kind: 'embedded' | 'memory' | 'members' | 'connect'): Promise<void> {
  // On Windows, the suite leaves its files in TEMP.
  const options = { maxBuffer: 64 << 20, env: { ...process.env, TEMP: scratchDirectory() } }
  const { stdout } = await promisify(execFile)(process.execPath, [SUITE, kind], options)
  const [last] = stdout.trimEnd().split('\n').slice(-1)
  const [, tests, assertions, failed] = /^(\d+) tests, (\d+) assertions, (\d+) failed/.exec(last!)!.map(Number)
  expect(failed, stdout).toBe(0)
  // Lower counts would mean that tests were skipped.
  expect(tests).toBeGreaterThanOrEqual(1_400)
  expect(assertions).toBeGreaterThanOrEqual(4_500)
}
