import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { freePorts } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { get, put, send } from './support/http-client.ts'
import { install, pack } from './support/install-packed.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'

const run = promisify(execFile)

const PROGRAM = `
  const { open, restore } = require('cordillera')
  async function main() {
    const db = open('data')
    await Promise.all([db.put('a', 'it'), db.put('b', 'works'), db.put('large', 'x'.repeat(1e6))])
    await db.backup('backups')
    await db.close()
    await restore('backups', 'restored')
    const restored = open('restored')
    console.log(...(await restored.getMany(['a', 'b'])))
    await restored.close()
  }
  main()`

/** Plug'n'Play replaces parts of `node:fs`. Needs the registry. */
test("the packed file works under Yarn's Plug'n'Play", { timeout: 300_000 }, async () => {
  const root = scratchDirectory()
  const [tools, cwd] = [join(root, 'tools'), join(root, 'app')]
  await install(tools, ['@yarnpkg/cli-dist@4.19.0'], [])
  const registry = (await run('npm', ['config', 'get', 'registry'])).stdout.trim()
  const env = {
    ...process.env,
    YARN_NPM_REGISTRY_SERVER: registry,
    YARN_UNSAFE_HTTP_WHITELIST: new URL(registry).hostname,
    YARN_GLOBAL_FOLDER: join(root, 'cache'),
    YARN_ENABLE_TELEMETRY: '0',
  }
  const program = join(tools, 'node_modules/@yarnpkg/cli-dist/bin/yarn.js')
  const yarn = async (...args: string[]) => (await run(process.execPath, [program, ...args], { cwd, env })).stdout
  mkdirSync(cwd)
  writeFileSync(join(cwd, 'package.json'), '{ "private": true }')
  writeFileSync(join(cwd, 'yarn.lock'), '')
  writeFileSync(join(cwd, 'main.cjs'), PROGRAM)
  await yarn('add', `cordillera@file:${await pack(cwd)}`)
  expect(await yarn('node', 'main.cjs')).toBe('it works\n')

  // These are the flags that `yarn cordillera` passes. Without Yarn in between, signals reach the node.
  const command = ['--require', './.pnp.cjs', '--loader', './.pnp.loader.mjs', (await yarn('bin', 'cordillera')).trim()]
  const [http, peer] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`)
  const flags = ['--init', '--data', 'node', '--http', http!, '--peer', peer!]
  const node = spawn(process.execPath, [...command, 'start', ...flags], { cwd, stdio: ['ignore', 'ignore', 'inherit'] })
  afterTest(() => void node.kill('SIGKILL'))
  const url = `http://${http}`
  await eventually(
    'the node is ready',
    async () => node.exitCode !== null || (await send(url, '/readyz')).status === 200,
  )
  expect(node.exitCode).toBeNull()
  await put(url, 'a', 'under Yarn')
  expect(await get(url, 'a')).toBe('under Yarn')
  node.kill('SIGTERM')
  expect(await once(node, 'exit')).toEqual([0, null])
})
