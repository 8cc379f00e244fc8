import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect, open, restore } from 'cordillera'
import { describe, expect, test } from 'vitest'
import { LocalCluster } from '../tools/local-cluster.js'
import { ARCHIVES, extractArchive } from '../tools/stored-data/archive.js'
import {
  type Entry,
  type Expected,
  KEYSPACES,
  type OpenKeyspace,
  readEntries,
  runCommand,
} from '../tools/stored-data/contents.js'
import { closedAfterTest, newCluster, newNode, scratchDirectory } from './support/scratch.js'

/**
 * Opens the data that each release has written; see `tools/stored-data/record.ts`. A failure means
 * that users would lose their data. Mend the code, and never record a release again.
 */
const RELEASES = readdirSync(ARCHIVES).map((name) => name.replace(/\.tar\.gz$/, ''))

async function extract(release: string): Promise<{ directory: string; expected: Expected }> {
  const directory = scratchDirectory()
  await extractArchive(new URL(`${release}.tar.gz`, ARCHIVES), directory)
  return { directory, expected: JSON.parse(readFileSync(join(directory, 'expected.json'), 'utf8')) }
}

const withoutVersions = (entries: Entry[]) => entries.map(({ version, ...entry }) => entry)

/** Uses the old entries, and writes to every range. */
async function writeOn(openKeyspace: OpenKeyspace, entries: Entry[]): Promise<void> {
  const [db, shop, tenant] = KEYSPACES.map((keyspace) => closedAfterTest(openKeyspace(keyspace)))
  const orders = shop!.sublevel<unknown[], unknown>('orders', { keyEncoding: 'tuple', valueEncoding: 'msgpack' })
  const order = { at: new Date(1e12), tags: new Set(['a']), sums: new Map([[1, 2n ** 60n]]) }
  expect(await orders.iterator({ prefix: ['ada', 3] }).all()).toEqual([-1.5, 9, 10].map((n) => [['ada', 3, n], order]))
  expect(await tenant!.add('counter', 1)).toBe(16)

  await db!.put('z/total', 'new', { ifVersion: (await db!.getEntry('z/total'))!.version })
  const newest = Math.max(...entries.map(({ version }) => version))
  expect((await db!.getEntry('z/total'))!.version).toBeGreaterThan(newest)
  const keys = ['a/committed', 'a/uncommitted', 'z/committed', 'z/uncommitted']
  await db!.batch(keys.map((key) => ({ type: 'put', key, value: 'new' })))
  expect(await db!.getMany(keys)).toEqual(keys.map(() => 'new'))
  await Promise.all([db, shop, tenant].map((one) => one!.close()))
}

test('the data of the first release is there', () => {
  expect(RELEASES).toContain('0.1.0')
})

describe.each(RELEASES)('release %s', (release) => {
  test.each(['closed', 'killed'] as const)('a %s standalone directory opens, and takes writes', async (name) => {
    const { directory, expected } = await extract(release)
    const openKeyspace: OpenKeyspace = (keyspace) => open(join(directory, name), { keyspace })
    expect(await readEntries(openKeyspace)).toEqual(expected[name])
    await writeOn(openKeyspace, expected[name])
  })

  test('the directories of three nodes form their cluster again', async () => {
    const { directory, expected } = await extract(release)
    const cluster = await newCluster({ directory: join(directory, 'cluster'), etcd: true })
    const peers = cluster.nodes.map(({ peerAddress }) => peerAddress)
    for (const node of cluster.nodes) node.start(['--join', peers.join()])
    await cluster.waitUntilReady()
    const openKeyspace: OpenKeyspace = (keyspace) => connect(peers, { keyspace })
    expect(await readEntries(openKeyspace)).toEqual(expected.cluster)
    await writeOn(openKeyspace, expected.cluster)
  })

  test('a backup restores, with its change log', async () => {
    const { directory, expected } = await extract(release)
    const target = join(directory, 'restored')
    await restore(join(directory, 'backup'), target, { ignoreClock: true })
    const entries = await readEntries((keyspace) => open(target, { keyspace }))
    expect(withoutVersions(entries)).toEqual(withoutVersions(expected.backup))
  })

  test('an export imports', async () => {
    const { directory, expected } = await extract(release)
    const node = await newNode({ name: 'node', flags: ['--init'] })
    await new LocalCluster([node]).start()
    await runCommand(node, 'kv', 'import', join(directory, 'export.jsonl'))
    const entries = await readEntries((keyspace) => connect(node.peerAddress, { keyspace }))
    expect(withoutVersions(entries)).toEqual(
      withoutVersions(expected.backup.filter(({ keyspace }) => keyspace === 'default')),
    )
  })
})
