import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'

/** Tests the linter's configuration: lints sample files once, then looks for each in the report. */
const repository = fileURLToPath(new URL('../..', import.meta.url))
const biome = join(dirname(createRequire(import.meta.url).resolve('@biomejs/biome/package.json')), 'bin/biome')

const pure = [
  'base',
  'raft-core',
  'ranges',
  'coordination',
  'storage',
  'rpc',
  'timestamps',
  'range-operations',
  'placement',
  'replicas',
  'router',
  'watch',
  'node',
]
const globals = ['setTimeout', 'setInterval', 'setImmediate', 'queueMicrotask', 'Date', 'performance', 'process']
const planted = [
  ...pure.map((name) => [`packages/${name}/src/clock.ts`, 'export const at = Date.now()']),
  ...[...globals, 'fetch', 'console', 'crypto', 'globalThis'].map((name) => [
    `packages/router/src/uses-${name.toLowerCase()}.ts`,
    `export const it = ${name}`,
  ]),
  ['packages/router/src/new-date.ts', 'export const at = new Date()'],
  ['packages/rpc/src/sockets/clock.ts', 'export const at = Date.now()'],
  ['packages/server/src/timer.ts', "export { setTimeout } from 'node:timers/promises'"],
  ...pure.map((name) => [`packages/${name}/src/files.ts`, "export { open } from 'node:fs'"]),
  ['packages/rpc/src/zip.ts', "export { crc32 } from 'node:zlib'"],
  ['packages/rpc/src/late.ts', "export const fs = import('node:fs')"],
  ['packages/rpc/src/bare.ts', "export { open } from 'fs'"],
  ['packages/cordillera/src/bare.ts', "export { open } from 'fs'"],
  ['packages/rpc/src/undeclared.ts', "export { pino } from 'pino'"],
  ['packages/rpc/src/skipped.test.ts', "it.skip('waits', () => {})"],
  ['packages/rpc/src/egg.ts', "import type { Hen } from './hen.js'\nexport type Egg = { hen: Hen }"],
  ['packages/rpc/src/hen.ts', "import type { Egg } from './egg.js'\nexport type Hen = { egg: Egg }"],
  ['packages/storage/src/slow.ts', 'export const isSlow = (found: unknown) => found instanceof Promise'],
  ['packages/rpc/src/CamelCase.ts', 'export const one = 1'],
  ['packages/rpc/src/long.ts', `export function long(): void {\n${'  long()\n'.repeat(160)}}`],
]
const allowed = [
  ['packages/rpc/package.json', '{ "name": "rpc", "dependencies": { "ws": "*" } }'],
  ['packages/rpc/src/sockets/declared.ts', "export { WebSocket } from 'ws'"],
  ['packages/base/src/bytes.ts', "export { Buffer } from 'node:buffer'"],
  ['packages/storage/src/log/crc.ts', "export { crc32 } from 'node:zlib'"],
  ['packages/storage/src/state/crc.ts', "export { crc32 } from 'node:zlib'"],
  ['packages/cordillera/src/clock.ts', 'export const at = Date.now()'],
  ['packages/cordillera/src/files.ts', "export { open } from 'node:fs'"],
  ['packages/rpc/src/sockets/net.ts', "export { connect } from 'node:net'"],
  ['packages/rpc/src/a.test.ts', 'export const at = Date.now()'],
  ['packages/storage/src/failed.ts', 'export const isFailure = (found: unknown) => found instanceof Error'],
  ['bench/clock.mjs', 'export const at = Date.now()'],
]
let root: string
let reported: Set<string>

beforeAll(() => {
  root = mkdtempSync(join(tmpdir(), 'cordillera-lint-'))
  for (const path of ['.biome.json', '.gitignore', 'tools/checks/no-instanceof-promise.grit']) {
    cpSync(join(repository, path), join(root, path))
  }
  for (const [path, text] of [...planted, ...allowed]) {
    mkdirSync(dirname(join(root, path!)), { recursive: true })
    writeFileSync(join(root, path!), `${text}\n`)
  }
  reported = new Set(lint().map(({ location }) => location.path.replaceAll('\\', '/')))
})

afterAll(() => rmSync(root, { recursive: true, force: true }))

describe('refused', () => {
  test.each(planted)('%s: %s', (path) => expect(reported).toContain(path))
})

describe('allowed', () => {
  test.each(allowed)('%s: %s', (path) => expect(reported).not.toContain(path))
})

function lint(): { location: { path: string } }[] {
  try {
    execFileSync(process.execPath, [biome, 'lint', '--reporter=json', '--max-diagnostics=none', '.'], {
      cwd: root,
      stdio: ['ignore', 'pipe', 'ignore'],
    })
    return []
  } catch (error) {
    return JSON.parse((error as { stdout: Buffer }).stdout.toString()).diagnostics
  }
}
