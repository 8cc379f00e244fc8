import { execFile, spawn } from 'node:child_process'
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { freePorts } from '../tools/local-cluster.mjs'
import { eventually } from './support/eventually.js'
import { get, put, send } from './support/http-client.js'
import { installPacked } from './support/install-packed.js'
import { afterTest, scratchDirectory } from './support/scratch.js'

/**
 * Installs the output of `npm pack` in an empty folder, to catch files that are missing from the
 * package. Needs npm's cache or the registry.
 */
const repository = fileURLToPath(new URL('..', import.meta.url))
const run = promisify(execFile)

/** Returns the README's examples, with their ports replaced by free ones. */
async function examples(): Promise<string[]> {
  const readme = readFileSync(join(repository, 'packages/cordillera/README.md'), 'utf8')
  const port = /\b7[01]\d\d\b/g
  const shown = [...new Set(readme.match(port))]
  const free = await freePorts(shown.length)
  const runnable = readme.replace(port, (one) => String(free[shown.indexOf(one)]))
  return Array.from(runnable.matchAll(/^```js\n([\s\S]*?)^```$/gm), ([, block]) => block!)
}

function bytesIn(folder: string): number {
  const files = readdirSync(folder, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile())
  // `koffi` is optional, and only `cordillera start` in a small container loads it.
  const required = files.filter((file) => !file.parentPath.includes('koffi'))
  return required.reduce((sum, file) => sum + statSync(join(file.parentPath, file.name)).size, 0)
}

test('the packed file is sound and small, starts a node and runs the README examples', {
  timeout: 300_000,
}, async () => {
  const app = scratchDirectory()
  const tarball = await installPacked(app)
  await run('npx', ['--no-install', 'publint', '--strict', tarball], { cwd: repository })
  await run('npx', ['--no-install', 'attw', '--profile=node16', tarball], { cwd: repository })
  expect(bytesIn(join(app, 'node_modules'))).toBeLessThan(20 * 2 ** 20)
  expect(readFileSync(join(app, 'node_modules/cordillera/LICENSE'))).toEqual(readFileSync(join(repository, 'LICENSE')))
  expect(readFileSync(join(app, 'node_modules/cordillera/deploy/Dockerfile'), 'utf8')).toContain('FROM node')

  const printed = []
  for (const example of await examples()) {
    writeFileSync(join(app, 'example.mjs'), example)
    printed.push((await run(process.execPath, ['example.mjs'], { cwd: app })).stdout)
  }
  expect(printed).toEqual([
    'user:2 Grace\n',
    "{ name: 'Grace', seen: true }\n",
    '[ 70, 30 ]\n',
    'written through one\n',
    'order:2 2\norder:1 1\n',
  ])

  const [http, peer] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`)
  const command = join(app, 'node_modules', '.bin', 'cordillera')
  const node = spawn(command, ['start', '--init', '--data', 'data', '--http', http!, '--peer', peer!], { cwd: app })
  afterTest(() => {
    node.kill('SIGKILL')
  })
  let output = ''
  for (const stream of [node.stdout, node.stderr]) {
    stream.on('data', (chunk: Buffer) => {
      output += chunk.toString()
    })
  }
  const ended = new Promise((resolve) => node.once('exit', (code) => resolve(code)))
  const url = `http://${http}`
  await eventually('the installed node is ready', async () => {
    if (node.exitCode !== null) return true
    return (await send(url, '/readyz')).status === 200
  })
  expect(node.exitCode, output).toBeNull()
  await put(url, 'a', 'from a package')
  expect(await get(url, 'a')).toBe('from a package')
  node.kill('SIGTERM')
  expect(await ended).toBe(0)
})
