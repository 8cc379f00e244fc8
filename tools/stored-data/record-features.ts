import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { eventually } from '../../test/support/eventually.ts'
import { freePorts, NodeProcess } from '../local-cluster.ts'
import { ROOT } from '../paths.ts'
import { type AdapterModules, openAdapters } from './adapters.ts'
import { FEATURE_ARCHIVES, readFolder, writeArchive } from './archive.ts'
import type { ConfigMoment } from './contents.ts'

/**
 * `npm run record-features -- [CHECKOUT]` lets a built checkout write one small archive for each
 * feature that its release lacks one for. So a release's data can grow without being replaced.
 */
const root = join(resolve(process.argv[2] ?? fileURLToPath(ROOT)), 'packages/cordillera')
const bin = join(root, 'dist/bin.js')
const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
const ENTRY_POINTS = ['index', 'keyv', 'unstorage', 'express-session', 'express-rate-limit']
const modules = await Promise.all(ENTRY_POINTS.map((name) => import(pathToFileURL(join(root, `dist/${name}.js`)).href)))
const build: AdapterModules = Object.assign({}, ...modules)

const scratch = mkdtempSync(join(tmpdir(), 'cordillera-record-'))
const children: ChildProcess[] = []
process.on('exit', () => {
  for (const child of children) child.kill('SIGKILL')
  rmSync(scratch, { recursive: true, force: true, maxRetries: 10 })
})

async function recordAdapters(location: string): Promise<unknown> {
  const adapters = openAdapters(build, location)
  await adapters.write()
  const expected = await adapters.read()
  await adapters.close()
  return expected
}

/** Adds users while `backup follow` runs, and returns a moment after each change. */
async function recordUsersLog(location: string): Promise<ConfigMoment[]> {
  const [peerPort, httpPort] = (await freePorts(2)) as [number, number]
  const node = new NodeProcess({ name: 'node', directory: scratch, peerPort, httpPort, flags: ['--init'], bin })
  node.start()
  children.push(node.child!)
  await node.waitUntilReady()
  const db = build.connect(node.peerAddress)
  await db.put('moment', 'base')
  const args = ['backup', 'follow', location, '--connect', node.peerAddress, '--interval', '1s']
  const follow = spawn(process.execPath, [bin, ...args], { stdio: 'ignore' })
  children.push(follow)

  const dryRun = (at?: number) => build.restore(location, db, { at, existing: 'keep', config: 'replace', dryRun: true })
  const saveMoment = async (name: string): Promise<number> => {
    await db.put('moment', name)
    const at = (await db.getEntry('moment'))!.version
    await eventually('the change log', async () => (await dryRun()).at >= at)
    return at
  }
  await eventually('the base', () => existsSync(location) && dryRun().then(Boolean))
  const versions = [await saveMoment('nobody')]
  for (const user of ['ada', 'bob', 'eve']) {
    await node.json('/v1/admin/access', {
      method: 'POST',
      body: JSON.stringify({ action: 'set-user', user, roles: [] }),
    })
    versions.push(await saveMoment(user))
  }
  await saveMoment('end')
  follow.kill('SIGTERM')
  await once(follow, 'exit')

  const moments: ConfigMoment[] = []
  for (const at of versions) moments.push({ at, config: (await dryRun(at)).config })
  await db.close()
  await node.stop()
  return moments
}

for (const [feature, record] of Object.entries({ adapters: recordAdapters, 'users-log': recordUsersLog })) {
  const folder = new URL(`${feature}/`, FEATURE_ARCHIVES)
  const archive = new URL(`${version}.tar.br`, folder)
  if (existsSync(archive)) continue
  const expected = await record(join(scratch, feature))
  const files = readFolder(scratch, feature).set('expected.json', Buffer.from(JSON.stringify(expected, undefined, 2)))
  mkdirSync(folder, { recursive: true })
  await writeArchive(archive, files)
  console.log(`Recorded ${files.size} files in ${fileURLToPath(archive)}`)
}
