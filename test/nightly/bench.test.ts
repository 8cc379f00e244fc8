import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { scratchDirectory } from '../support/scratch.js'

/** Smoke tests for the benchmarks. They do not judge performance. */
const bench = fileURLToPath(new URL('../../bench/run.mjs', import.meta.url))

test('the default benchmark runs', { timeout: 120_000 }, async () => {
  const options = ['--quick', '--seconds', '1', '--keys', '2000', '--connections', '16', '--only', 'all']
  const { stdout } = await promisify(execFile)(process.execPath, [bench, ...options, '--data', scratchDirectory()])
  const rows = stdout.split('\n').filter((line) => /^(put|get)-16-(bare|all) /.test(line))
  expect(rows.map((row) => row.split(' ')[0])).toEqual(['put-16-bare', 'put-16-all', 'get-16-bare', 'get-16-all'])
  expect(stdout).not.toContain('NaN')
})

test('the laggard benchmark runs', { timeout: 120_000 }, async () => {
  const options = ['--quick', '--seconds', '1', '--writes', '500', '--rate', '200', '--data', scratchDirectory()]
  const { stdout } = await promisify(execFile)(process.execPath, [bench, 'laggard', ...options])
  for (const phase of ['quiet', 'fall', 'down', 'return', 'after'])
    expect(stdout).toMatch(RegExp(`^${phase} +\\d`, 'm'))
  for (const claim of ['writes', 'returns']) expect(stdout).toMatch(RegExp(`^holds +${claim}:`, 'm'))
  expect(stdout).not.toContain('NaN')
})

test('the backup benchmark runs', { timeout: 120_000 }, async () => {
  const { stdout } = await promisify(execFile)(process.execPath, [
    bench,
    'backup',
    '--quick',
    '--data',
    scratchDirectory(),
  ])
  expect(stdout).toMatch(/^restorePerSec +\d/m)
  expect(stdout).not.toContain('NaN')
})

test('the YCSB benchmark runs', { timeout: 120_000 }, async () => {
  const options = ['ycsb', '--quick', '--data', scratchDirectory()]
  const { stdout } = await promisify(execFile)(process.execPath, [bench, ...options])
  expect(stdout.match(/^[A-F] (client|http) +\d/gm)).toHaveLength(12)
  expect(stdout).not.toContain('NaN')
})

test('the coordination benchmark runs', { timeout: 120_000 }, async () => {
  const options = ['coordination', '--quick', '--data', scratchDirectory()]
  const { stdout } = await promisify(execFile)(process.execPath, [bench, ...options])
  expect(stdout).toMatch(/^etcdHandOversPerSec +\d/m)
  expect(stdout).not.toContain('NaN')
})
