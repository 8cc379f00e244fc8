import { execFile, spawn } from 'node:child_process'
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { Etcd3 } from 'etcd3'
import { expect } from 'vitest'
import { freePorts } from '../../tools/local-cluster.ts'
import { ROOT } from '../../tools/paths.ts'
import { eventually } from './eventually.ts'
import { get, put, send } from './http-client.ts'
import { afterTest } from './scratch.ts'

/** Checks of an application that has installed the package, in whatever way. */
const repository = fileURLToPath(ROOT)
const run = promisify(execFile)

/** Compiles right and wrong calls with an application's usual settings. */
export async function checkTypes(app: string): Promise<void> {
  cpSync(join(repository, 'test/support/typed-calls.ts'), join(app, 'typed-calls.mts'))
  const flags = ['--strict', '--noEmit', '--module', 'nodenext', '--target', 'esnext', '--types', 'node']
  const typeRoots = ['--typeRoots', join(repository, 'node_modules/@types')]
  const tsc = join(repository, 'node_modules/.bin/tsc')
  const complaints = await run(tsc, ['typed-calls.mts', ...flags, ...typeRoots], { cwd: app }).then(
    ({ stdout }) => stdout,
    (error) => error.stdout || error.message,
  )
  expect(complaints).toBe('')
}

/** Starts a node with the installed command, and uses HTTP, the console and the etcd API. */
export async function checkCommand(app: string): Promise<void> {
  const [http, peer, etcd] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`)
  const command = join(app, 'node_modules', '.bin', 'cordillera')
  const addresses = ['--http', http!, '--peer', peer!, '--etcd', etcd!]
  const node = spawn(command, ['start', '--init', '--data', 'data', ...addresses], { cwd: app })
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
  expect(await (await fetch(`${url}/console/`)).text()).toContain('<title>Cordillera</title>')
  const client = new Etcd3({ hosts: etcd! })
  await client.put('a').value('over gRPC')
  client.close()
  node.kill('SIGTERM')
  expect(await ended).toBe(0)
}
