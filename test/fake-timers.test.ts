import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { scratchDirectory } from './support/scratch.ts'

const script = fileURLToPath(new URL('support/fake-timers.ts', import.meta.url))

test.each([
  ['sinon', 'on disk'],
  ['sinon before the import', 'on disk'],
  ['node:test', 'on disk'],
  ['sinon before the import', 'in memory'],
])('a database ignores fake timers: %s, %s', async (fake, where) => {
  const location = where === 'on disk' ? scratchDirectory() : ':memory:'
  const { stdout } = await promisify(execFile)(process.execPath, [script, location, fake], {
    timeout: 30_000,
  })
  expect(stdout).toContain('done')
})
