import { execFile } from 'node:child_process'
import { createRequire } from 'node:module'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { install } from './support/install-packed.ts'
import { scratchDirectory } from './support/scratch.ts'

const library = createRequire(import.meta.url).resolve('cordillera')

const IMPORT = `const { open } = require(${JSON.stringify(library)})`

/** After a flush, a snapshot reads the old value asynchronously. */
const SLOW_READ = `
  await db.put('a', 'old')
  const snapshot = db.snapshot()
  await db.get('a', { snapshot })
  await db.put('a', 'new')
  for (let i = 0; i < 20; i++) await db.put('filler' + i, 'x'.repeat(1e6))
  console.log(await db.get('a', { snapshot }))`

/** The calls are not awaited, so they rely on a `tx` that is open at once. */
const TRANSACTION = `
  const users = db.sublevel('users')
  await db.transaction(async (tx) => {
    tx.put('b', 'first', { ttl: 600_000 })
    tx.put('b', 'second')
    tx.sublevel(users).put('c', 'user')
  })
  console.log(await db.get('b'), await users.get('c'))
  await db.close()`

/** Needs npm's cache or the registry. */
async function outputOf(dependency: string, setUp: string[], calls: string): Promise<string> {
  const cwd = scratchDirectory()
  await install(cwd, [dependency], [])
  const program = [...setUp, `const db = open('data')`, `async function main() {${calls}}`, 'main()'].join('\n')
  return (await promisify(execFile)(process.execPath, ['--eval', program], { cwd })).stdout
}

test.each([
  ['before', ["require('zone.js/node')", IMPORT]],
  ['after', [IMPORT, "require('zone.js/node')"]],
])('a database works with zone.js loaded %s the library', async (_, setUp) => {
  expect(await outputOf('zone.js@0.16.4', setUp, SLOW_READ + TRANSACTION)).toBe('old\nsecond user\n')
})

test('a global Bluebird does not make data look damaged', async () => {
  expect(await outputOf('bluebird@3.7.2', ["Promise = require('bluebird')", IMPORT], SLOW_READ)).toBe('old\n')
})
