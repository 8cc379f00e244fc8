import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { scratchDirectory } from './support/scratch.js'

const script = fileURLToPath(new URL('support/fake-timers.mjs', import.meta.url))

test.each(['sinon', 'sinon before the import', 'node:test'])('a database ignores fake timers: %s', async (fake) => {
  const { stdout } = await promisify(execFile)(process.execPath, [script, scratchDirectory(), fake], {
    timeout: 30_000,
  })
  expect(stdout).toContain('done')
})
