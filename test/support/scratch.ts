import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach } from 'vitest'
import {
  type ClusterOptions,
  freePorts,
  LocalCluster,
  type NodeOptions,
  NodeProcess,
} from '../../tools/local-cluster.ts'
import { INITIAL_RANGES } from './range-keys.ts'

/**
 * Creates nodes and directories that are removed after the test. If the test fails, the end of each
 * node's output is printed first.
 */
type Cleanup = (hasFailed: boolean) => Promise<void> | void
const cleanups: Cleanup[] = []

afterEach(async ({ task }) => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup(task.result?.state === 'fail')
})

/** Cleanups run in reverse order of registration. */
export function afterTest(cleanup: Cleanup): void {
  cleanups.push(cleanup)
}

export function closedAfterTest<Db extends { close(): Promise<void> }>(db: Db): Db {
  afterTest(() => db.close())
  return db
}

export function scratchDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'cordillera-test-'))
  afterTest((hasFailed) => {
    if (hasFailed) showLogs(directory)
    rmSync(directory, { recursive: true, force: true })
  })
  return directory
}

function showLogs(directory: string): void {
  const isOutput = (name: string): boolean =>
    name.endsWith('.log') && !/(?:^|[\\/])(?:log|state|owner-lock)[\\/]/.test(name)
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter(isOutput)
  for (const name of names) {
    const lines = readFileSync(join(directory, name), 'utf8').trimEnd().split('\n')
    console.log(`${name}:\n${lines.slice(-LINES_SHOWN).join('\n')}`)
  }
}

const LINES_SHOWN = 40

/** Starts `sharing-process.ts` on a directory, and kills it after the test. */
export function forkOwner(location: string): ChildProcess {
  const owner = fork(new URL('sharing-process.ts', import.meta.url), [location], { execArgv: [] })
  const exited = once(owner, 'exit')
  afterTest(async () => {
    owner.kill('SIGKILL')
    await exited
  })
  return owner
}

/** Returns a new directory that another process owns, so that `open()` shares it. */
export async function startOwner(): Promise<string> {
  const location = scratchDirectory()
  const owner = forkOwner(location)
  owner.send('open')
  await once(owner, 'message')
  return location
}

/** Creates a cluster without starting it. */
export async function newCluster(options: Partial<ClusterOptions> = {}): Promise<LocalCluster> {
  const cluster = await LocalCluster.create({
    directory: scratchDirectory(),
    initialRanges: INITIAL_RANGES,
    ...options,
  })
  afterTest(() => cluster.close())
  return cluster
}

export async function startCluster(options: Partial<ClusterOptions> = {}): Promise<LocalCluster> {
  const cluster = await newCluster(options)
  await cluster.start()
  return cluster
}

/** Creates a node without starting it. */
export async function newNode(
  options: Pick<NodeOptions, 'name' | 'flags' | 'openFilesMax' | 'certs'> & { directory?: string },
): Promise<NodeProcess> {
  const [httpPort, peerPort] = await freePorts(2)
  const directory = options.directory ?? scratchDirectory()
  const node = new NodeProcess({ ...options, directory, httpPort: httpPort!, peerPort: peerPort! })
  afterTest(async () => {
    await node.kill()
  })
  return node
}
