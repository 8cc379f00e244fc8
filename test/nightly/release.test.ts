import { execFile, spawn } from 'node:child_process'
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { PROTOCOL_REHEARSAL } from '@cordillera/base'
import { expect, test } from 'vitest'
import { freePorts, type NodeProcess } from '../../tools/local-cluster.ts'
import { demoFlags, startDemo } from '../support/demo.ts'
import { eventually } from '../support/eventually.ts'
import { get, put } from '../support/http-client.ts'
import { install } from '../support/install-packed.ts'
import { afterTest, newCluster, scratchDirectory } from '../support/scratch.ts'
import { CLIENT_SCRIPT, startClient } from '../support/upgrade-load.ts'

/** Rehearses a release on a registry that listens on loopback. Nothing leaves this machine. */
const VERDACCIO = 'verdaccio@6.2.1'
/** Without `-dev`, it would refuse the directories of a build between releases. */
const NEXT = '99.0.0-dev'

const run = promisify(execFile)
const repository = fileURLToPath(new URL('../..', import.meta.url))
const manifestIn = (folder: string) => JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))
const packageIn = (app: string) => join(app, 'node_modules/cordillera')
const commandIn = (app: string) => join(app, 'node_modules/.bin/cordillera')

type Npm = (cwd: string, ...args: string[]) => Promise<{ stdout: string; stderr: string }>

/** Returns its address. It reads dependencies from npm's usual registry, but never `cordillera`. */
async function startRegistry(folder: string): Promise<string> {
  await install(folder, [VERDACCIO], ['--ignore-scripts'])
  const address = `127.0.0.1:${(await freePorts(1))[0]}`
  const config = {
    storage: join(folder, 'storage'),
    listen: address,
    uplinks: { usual: { url: (await run('npm', ['config', 'get', 'registry'], { cwd: folder })).stdout.trim() } },
    packages: { cordillera: { access: '$all', publish: '$all' }, '**': { access: '$all', proxy: 'usual' } },
    log: { type: 'stdout', level: 'error' },
  }
  writeFileSync(join(folder, 'config.yaml'), JSON.stringify(config))
  const args = [join(folder, 'node_modules/.bin/verdaccio'), '--config', join(folder, 'config.yaml')]
  const registry = spawn(process.execPath, args, { stdio: 'inherit' })
  afterTest(() => void registry.kill('SIGKILL'))
  await eventually('the registry answers', async () => (await fetch(`http://${address}/-/ping`)).ok, 60_000)
  return address
}

/**
 * Returns an npm that can reach only `address`. It inherits no settings and no credentials, and
 * sends requests for any other host to a proxy that does not exist.
 */
async function confinedNpm(home: string, address: string): Promise<Npm> {
  writeFileSync(join(home, '.npmrc'), `//${address}/:_authToken=rehearsal\n`)
  const nowhere = `http://127.0.0.1:${(await freePorts(1))[0]}`
  const env = {
    PATH: process.env.PATH,
    HOME: home,
    npm_config_globalconfig: join(home, 'no-settings'),
    npm_config_registry: `http://${address}/`,
    npm_config_proxy: nowhere,
    npm_config_https_proxy: nowhere,
    npm_config_noproxy: '127.0.0.1',
    npm_config_audit: 'false',
    npm_config_update_notifier: 'false',
  }
  const npm: Npm = (cwd, ...args) => run('npm', args, { cwd, env })
  const elsewhere = npm(repository, 'ping', '--registry=https://registry.invalid', '--fetch-retries=0')
  await expect(elsewhere).rejects.toThrow(`ECONNREFUSED ${new URL(nowhere).host}`)
  // This field of the manifest would override the settings above.
  expect(manifestIn(join(repository, 'packages/cordillera')).publishConfig).toBeUndefined()
  return npm
}

/** Publishes a copy of the installed package that has a later version and a later protocol. */
async function publishNext(npm: Npm, app: string): Promise<void> {
  const next = scratchDirectory()
  cpSync(packageIn(app), next, { recursive: true })
  writeFileSync(join(next, 'package.json'), JSON.stringify({ ...manifestIn(next), version: NEXT }))
  const bundle = join(next, 'dist/bundle')
  for (const name of readdirSync(bundle)) {
    const code = readFileSync(join(bundle, name), 'utf8').replace(
      /^const version = .*\nconst release = \{[^}]*\}/m,
      `const version = '${NEXT}'\nconst release = { name: version, newest: ${PROTOCOL_REHEARSAL} }`,
    )
    writeFileSync(join(bundle, name), code)
  }
  await npm(next, 'publish', '--ignore-scripts', '--tag', 'next')
}

test('a release installs and runs, and a cluster under load moves to the next one and back', async () => {
  const npm = await confinedNpm(scratchDirectory(), await startRegistry(scratchDirectory()))
  const { version } = manifestIn(repository)
  // `npm start` builds no types, so packing must.
  rmSync(join(repository, 'packages/cordillera/dist/types'), { recursive: true, force: true })
  const packs = scratchDirectory()
  await npm(repository, 'pack', '--workspace', 'cordillera', '--pack-destination', packs)
  // npm reports its corrections only when it publishes a folder.
  const { stderr } = await npm(repository, 'publish', '--workspace', 'cordillera', '--ignore-scripts', '--dry-run')
  expect(stderr, 'npm has nothing to correct in the manifest').not.toContain('npm warn')
  await npm(packs, 'publish', `./cordillera-${version}.tgz`, '--ignore-scripts')

  const app = scratchDirectory()
  writeFileSync(join(app, 'package.json'), '{ "private": true }')
  await npm(app, 'install', '--engine-strict', 'cordillera')
  expect(readdirSync(join(packageIn(app), 'dist/types'))).toContain('index.d.ts')
  expect((await npm(app, 'exec', '--no', '--', 'cordillera', '--version')).stdout).toBe(`${version}\n`)
  const demo = await startDemo(await demoFlags(3), {}, commandIn(app))
  expect(await (await fetch(`${demo.url}/console/`)).text()).toContain('<title>Cordillera</title>')
  await put(demo.url, 'hello', 'world')
  expect(await get(demo.url, 'hello')).toBe('world')
  expect(await demo.interrupt()).toBe(0)

  await publishNext(npm, app)

  // Each node has its own installation, as it would on its own machine.
  const cluster = await newCluster({ initialRanges: 4 })
  const machines = cluster.nodes.map((node) => ({ node, folder: scratchDirectory() }))
  for (const { node, folder } of machines) {
    cpSync(app, folder, { recursive: true, verbatimSymlinks: true })
    node.bin = commandIn(folder)
  }
  await cluster.start()
  cpSync(CLIENT_SCRIPT, join(app, 'client.mjs'))
  const clientGoesOn = startClient(cluster.nodes, [], join(app, 'client.mjs'))
  const cordillera = async ({ bin, url }: NodeProcess, ...args: string[]): Promise<string> =>
    (await run(process.execPath, [bin, ...args, '--endpoint', url])).stdout

  /** Follows the steps of `docs/upgrading.md`. */
  async function moveTo(release: string): Promise<void> {
    for (const { node, folder } of machines) {
      await npm(folder, 'install', `cordillera@${release}`)
      await cordillera(node, 'wait', 'stoppable')
      expect((await node.stop()).code).toBe(0)
      node.start()
      await cordillera(node, 'wait', 'ready')
      expect((await node.json('/v1/admin/cluster')).version).toBe(release)
      await clientGoesOn()
    }
  }

  const first = cluster.nodes[0]!
  await clientGoesOn()
  await put(first.url, 'before', version)
  await moveTo(NEXT)
  await put(first.url, 'during', NEXT)
  expect(await cordillera(first, 'upgrade', 'hold')).toContain('Each node can still go back')
  await moveTo(version)
  for (const { url } of cluster.nodes) {
    expect([await get(url, 'before'), await get(url, 'during')]).toEqual([version, NEXT])
  }
})
