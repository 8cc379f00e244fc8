import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ScanAnswer } from '@cordillera/api'
import { decodeOracleRecord } from '@cordillera/timestamps'
import * as library from 'cordillera'
import { type Cordillera, connect, open, restore } from 'cordillera'
import { RateLimitStore } from 'cordillera/express-rate-limit'
import { SessionStore } from 'cordillera/express-session'
import { KeyvCordillera } from 'cordillera/keyv'
import { cordilleraDriver } from 'cordillera/unstorage'
import { describe, expect, test } from 'vitest'
import { openAdapters } from '../tools/stored-data/adapters.ts'
import { ARCHIVES, extractArchive, FEATURE_ARCHIVES } from '../tools/stored-data/archive.ts'
import {
  type ConfigMoment,
  type Entry,
  type Expected,
  HASHED,
  KEYSPACES,
  type OpenKeyspace,
  readChanges,
  readEntries,
  readEtcd,
  runCommand,
  SETTINGS,
} from '../tools/stored-data/contents.ts'
import { findStoredRecords, oracleFields } from '../tools/stored-data/stored-records.ts'
import { eventually } from './support/eventually.ts'
import { closedAfterTest, newCluster, scratchDirectory, startCluster } from './support/scratch.ts'

/**
 * Opens the data that each release has written; see `tools/stored-data/record.ts`. A failure means
 * that users would lose their data. Mend the code, and never record a release again.
 */
const RELEASES = readdirSync(ARCHIVES).flatMap((name) => /^.*(?=\.tar\.br$)/.exec(name) ?? [])

/**
 * The records that each release's files must hold. `column` names the tags of `engine-keys.ts`. The
 * files lack rare steps of transactions, and the traces of damage, recoveries and interruptions.
 */
const KINDS = {
  'log record': 'entries hardState flushed compaction removal reset creation rewrittenState rewrittenEntries',
  entry: 'command empty change leave admin',
  'admin command': 'split begin freeze merge',
  command: 'put delete add touch group lock stage commit resolve forget record',
  column: 'd h i m r s t u w x',
  value: 'lasting expiring',
  replica: 'live removed',
  metadata: 'intent transaction watches',
  keyspace: 'default shop hashed cordillera.locks cordillera.etcd cordillera.etcd-meta',
  'system key': 'access backup join keyspace membership next node operator oracle pins settings upgrade',
  "oracle's format": '1 2',
}

/** The records that earlier releases could not write. */
const KINDS_SINCE = {
  '0.2.0': { 'group step': 'add', 'lock step': 'add' },
  '0.3.0': { bounds: 'add group lock recall', metadata: 'escrow' },
}

const isAtLeast = (release: string, other: string) => release.localeCompare(other, 'en', { numeric: true }) >= 0

async function extract<Data = Expected>(
  release: string,
  folder = ARCHIVES,
): Promise<{ directory: string; expected: Data }> {
  const directory = scratchDirectory()
  await extractArchive(new URL(`${release}.tar.br`, folder), directory)
  return { directory, expected: JSON.parse(readFileSync(join(directory, 'expected.json'), 'utf8')) }
}

const withoutVersions = (entries: readonly { version: number }[]) => entries.map(({ version, ...entry }) => entry)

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

/** This needs a later protocol than that of 0.1.0. */
async function addInBatch(tenant: Cordillera): Promise<void> {
  await tenant.batch([
    { type: 'put', key: 'event', value: '', ifVersion: 0 },
    { type: 'add', key: 'counter', by: 4 },
  ])
  expect(await tenant.get('counter')).toBe('20')
}

test('the data of every release is there', () => {
  expect(RELEASES).toEqual(expect.arrayContaining(['0.1.0', '0.2.0', '0.3.0']))
})

describe.each(RELEASES)('release %s', (release) => {
  test.each(['closed', 'killed'] as const)('a %s standalone directory opens, and takes writes', async (name) => {
    const { directory, expected } = await extract(release)
    const openKeyspace: OpenKeyspace = (keyspace) => open(join(directory, name), { keyspace })
    expect(await readEntries(openKeyspace)).toEqual(expected[name])
    await writeOn(openKeyspace, expected[name])
    await addInBatch(closedAfterTest(openKeyspace(KEYSPACES[2]!)))
  })

  test('the directories of three nodes form their cluster again', async () => {
    const { directory, expected } = await extract(release)
    // The clocks go on where they stopped, so locks, leases and idempotency keys are still in force.
    const clock = `const { now } = Date; Date.now = () => now() + ${expected.stoppedAtMs - Date.now()}`
    const runtimeFlags = ['--import', `data:text/javascript,${encodeURIComponent(clock)}`]
    const cluster = await newCluster({ directory: join(directory, 'cluster'), etcd: true, runtimeFlags })
    const peers = cluster.nodes.map(({ peerAddress }) => peerAddress)
    for (const node of cluster.nodes) node.start(['--join', peers.join()])
    await cluster.waitUntilReady()

    const openKeyspace: OpenKeyspace = (keyspace) => closedAfterTest(connect(peers, { keyspace }))
    expect(await readEntries(openKeyspace)).toEqual(expected.cluster)
    expect(await readChanges(openKeyspace('default'))).toEqual(expected.changes)
    const node = cluster.nodes[0]!
    expect(await readEtcd(node)).toEqual(expected.etcd)
    for (const [path, answer] of Object.entries(expected.answers)) expect(await node.json(path, {})).toEqual(answer)

    // The transactions whose intents were stored have ended whole.
    const db = openKeyspace('default')
    expect(await db.hasMany(['a/committed', 'z/committed'])).toEqual([true, true])
    expect(await db.hasMany(['a/uncommitted', 'z/uncommitted'])).toEqual([false, false])
    if (isAtLeast(release, '0.3.0')) {
      // One addition has committed, and the two others have left their escrow.
      expect(await db.add('a/writes', 99, { max: 100 })).toBe(100)
      const refused = [
        { type: 'add', key: 'a/stock', by: -100, min: 0 },
        { type: 'put', key: 'z/order/3', value: '' },
      ] as const
      await db.add('a/stock', 100)
      await expect(db.batch([...refused], { idempotencyKey: 'refused-z-3' })).rejects.toMatchObject({
        code: 'OUT_OF_BOUNDS',
      })
    }
    await expect(db.session().lock('leader', { wait: 0 })).rejects.toMatchObject({ code: 'LOCK_HELD' })
    for (const round of [1, 3]) {
      expect(await openKeyspace('tenant-2').add('once', 1, { idempotencyKey: `once-${round}` })).toBe(round)
    }
    await writeOn(openKeyspace, expected.cluster)
    await runCommand(node, 'upgrade', 'finalize')
    await addInBatch(openKeyspace(KEYSPACES[2]!))
  })

  test('a backup restores, with its change log, users and settings', async () => {
    const { directory, expected } = await extract(release)
    const node = (await startCluster({ nodes: 1, initialRanges: 1, tls: true })).nodes[0]!
    const openKeyspace: OpenKeyspace = (keyspace) =>
      closedAfterTest(connect(node.peerAddress, { keyspace, tlsDir: join(node.certs!, 'admin') }))
    await restore(join(directory, 'backup'), openKeyspace('default'), { ignoreClock: true })
    expect(withoutVersions(await readEntries(openKeyspace))).toEqual(withoutVersions(expected.backup))
    expect(await node.json(SETTINGS, {})).toEqual(expected.answers[SETTINGS])
    const hashed = expected.answers[HASHED] as ScanAnswer
    expect(withoutVersions((await node.json(HASHED)).entries)).toEqual(withoutVersions(hashed.entries))

    const asAda = { method: 'PUT', headers: { authorization: `Bearer ${expected.token}` } }
    const put = async (key: string) => (await node.fetch(`/v1/kv/${key}?keyspace=shop`, asAda)).status
    await eventually('the node knows the token', async () => (await put('eu/1')) === 204)
    expect(await put('us/1')).toBe(403)
  })

  test('an export imports', async () => {
    const { directory, expected } = await extract(release)
    const node = (await startCluster({ nodes: 1, initialRanges: 1 })).nodes[0]!
    await runCommand(node, 'kv', 'import', join(directory, 'export.jsonl'))
    const entries = await readEntries((keyspace) => connect(node.peerAddress, { keyspace }))
    const exported = expected.backup.filter(({ keyspace }) => keyspace === 'default')
    expect(withoutVersions(entries)).toEqual(withoutVersions(exported))
  })

  test("the files hold each kind of record, and the oracle's keep their meaning", async () => {
    const { directory, expected } = await extract(release)
    const { kinds, oracleRecords } = await findStoredRecords(directory)
    const later = Object.entries(KINDS_SINCE).flatMap(([since, added]) => (isAtLeast(release, since) ? [added] : []))
    const wanted = [KINDS, ...later]
      .flatMap((table) => Object.entries(table))
      .flatMap(([group, names]) => names.split(' ').map((name) => `${group}: ${name}`))
    expect(wanted.filter((kind) => !kinds.has(kind))).toEqual([])
    // A node would start even if it took one of these fields for another.
    for (const hex of oracleRecords) {
      expect(oracleFields(decodeOracleRecord(Buffer.from(hex, 'hex')))).toEqual(expected.oracleRecords[hex])
    }
  })
})

/** 0.1.0 kept no users in a change log, and has no archives of features. */
describe.each(RELEASES.filter((release) => release !== '0.1.0'))('the features of release %s', (release) => {
  test('every adapter finds its entries', async () => {
    const { directory, expected } = await extract<unknown>(release, new URL('adapters/', FEATURE_ARCHIVES))
    const build = { ...library, KeyvCordillera, cordilleraDriver, SessionStore, RateLimitStore }
    const found = await closedAfterTest(openAdapters(build, join(directory, 'adapters'))).read()
    expect(found).toEqual(expected)
    expect(found).toMatchObject({ session: { user: 'ada' }, hits: [1, 2, 3, 4] })
  })

  test('a change log has the users of each moment', async () => {
    const { directory, expected } = await extract<ConfigMoment[]>(release, new URL('users-log/', FEATURE_ARCHIVES))
    expect(expected.map(({ config }) => config.filter((one) => one.startsWith('user ')).length)).toEqual([0, 1, 2, 3])
    const node = (await startCluster({ nodes: 1, initialRanges: 1 })).nodes[0]!
    const db = closedAfterTest(connect(node.peerAddress))
    for (const { at, config } of expected) {
      const options = { at, config: 'replace', dryRun: true, ignoreClock: true } as const
      const result = await restore(join(directory, 'users-log'), db, options)
      expect([result.config, result.configAt]).toEqual([config, undefined])
    }
  })
})
