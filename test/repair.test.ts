import { readdirSync, readFileSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { HashesSchema, Info, RangeInfo, RangesPage } from '@cordillera/api'
import { ClassicLevel } from 'classic-level'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { get, put } from './support/http-client.ts'
import { prefixInRange } from './support/range-keys.ts'
import { startCluster } from './support/scratch.ts'

/** Lagging and damaged replicas are repaired from their peers automatically. */

/** Waits until every range has a leader, and a caught-up voter on each of the three nodes. */
async function untilHealthy(node: NodeProcess): Promise<RangesPage> {
  return eventually(
    'all ranges are healthy',
    async () => {
      const list = await node.json('/v1/admin/ranges')
      for (const { rangeId, leader, replicas } of list.ranges) {
        expect(leader, `range ${rangeId}`).not.toBeNull()
        expect(replicas.map(({ nodeId }) => nodeId).sort(), `range ${rangeId}`).toEqual([1, 2, 3])
        for (const { type, lag } of replicas) {
          expect(type, `range ${rangeId}`).toBe('voter')
          // Allow some lag, because the system range is never idle.
          expect(lag, `range ${rangeId}`).toBeLessThan(10)
        }
      }
      return list
    },
    40_000,
  )
}

async function metric(node: NodeProcess, name: string): Promise<number> {
  return (await node.metrics()).get(`cordillera_${name}`) ?? 0
}

test('a node that fell behind the retained log catches up by snapshot, under load', async () => {
  const cluster = await startCluster({ initialRanges: 1 })
  const [first, second, away] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  await put(first.url, 'kept', 'from before')
  await away.kill()
  const value = 'v'.repeat((1 << 20) - 10)
  for (let i = 0; i < 50; i++) await put(first.url, `large${i}`, `${i} ${value}`)
  // Once 16 of the 50 MiB are flushed, the log is compacted: it retains only 16 MiB for lagging
  // followers.
  for (const node of [first, second]) {
    await eventually('a shorter log', async () => (await metric(node, 'state_unflushed_bytes')) < 34 << 20)
  }
  away.start()
  await away.waitUntilReady()
  let isBack = false
  const writes = (async () => {
    let count = 0
    while (!isBack) await put(first.url, 'meanwhile', `${++count}`)
    return count
  })()
  try {
    await eventually('a snapshot', async () => (await metric(away, 'snapshots_installed_total')) > 0, 40_000)
  } finally {
    isBack = true
  }
  const count = await writes
  expect(count).toBeGreaterThan(0)
  await untilHealthy(first)
  expect((await metric(first, 'snapshots_sent_total')) + (await metric(second, 'snapshots_sent_total'))).toBe(
    await metric(away, 'snapshots_installed_total'),
  )
  // From here on, every majority needs the node that caught up.
  await first.kill()
  await eventually('the newest value', async () => (await get(away.url, 'meanwhile')) === `${count}`)
  expect(await get(away.url, 'kept')).toBe('from before')
  for (let i = 45; i < 50; i++) expect((await get(away.url, `large${i}`))?.slice(0, 3)).toBe(`${i} `)
})

test('replicas with a damaged log are replaced under new ids, without data loss', async () => {
  const cluster = await startCluster({ initialRanges: 8 })
  const [first, second, damaged] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  for (let i = 0; i < 64; i++) await put(first.url, `${prefixInRange(i)}${i}`, `value ${i}`)
  const before = await untilHealthy(first)
  await damaged.kill()
  // Corrupt a batch in the middle. The batches after it prove that this is not a torn tail.
  const logs = join(damaged.dataPath, 'log')
  const name = readdirSync(logs).find((each) => readFileSync(join(logs, each)).includes('value 40'))
  const bytes = readFileSync(join(logs, name!))
  const at = bytes.indexOf('value 40')
  bytes[at]! ^= 0x01
  writeFileSync(join(logs, name!), bytes)
  damaged.start()
  await damaged.waitUntilReady()
  expect(damaged.log(1e6)).toContain('"event":"replica-quarantined"')
  await eventually('no quarantined replica', async () => (await metric(damaged, 'replicas_quarantined')) === 0, 60_000)
  const after = await untilHealthy(first)
  const idsOf = ({ ranges }: RangesPage): number[] =>
    ranges.flatMap(({ replicas }) => replicas.map((one) => one.replicaId))
  const fresh = idsOf(after).filter((id) => !idsOf(before).includes(id))
  expect(fresh.length).toBeGreaterThan(0)
  expect(fresh.length).toBeLessThan(9)
  for (const id of fresh) expect(id).toBeGreaterThan(Math.max(...idsOf(before)))
  // The repair survives a restart, and the node can form a majority with one peer.
  await damaged.stop()
  damaged.start()
  await damaged.waitUntilReady()
  await untilHealthy(first)
  await second.kill()
  for (let i = 0; i < 64; i++) {
    const key = `${prefixInRange(i)}${i}`
    await eventually(`the value of ${key}`, async () => (await get(damaged.url, key)) === `value ${i}`)
  }
})

test('accepting damage leaves an unreadable log alone if all its replicas have peers', async () => {
  const cluster = await startCluster({ initialRanges: 1 })
  const [first, second, damaged] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  await untilHealthy(first)
  // Every write now needs the log that will be damaged.
  await second.kill()
  await eventually('a leader', () => put(first.url, 'small', '').then(() => true))
  // These fill more than two segments.
  for (let i = 0; i < 40; i++) await put(first.url, 'large', 'v'.repeat(1_000_000))
  await damaged.kill()
  const logs = join(damaged.dataPath, 'log')
  const contents = () => readdirSync(logs).map((name) => [name, readFileSync(join(logs, name), 'hex')])
  for (const name of readdirSync(logs)) truncateSync(join(logs, name), 4_100)
  const before = contents()
  damaged.start(['--accept-damage'])
  await damaged.exited
  expect(damaged.log()).toMatch(/the Raft log is lost.*decommission/)
  expect(damaged.log()).not.toContain('log-repaired')
  expect(contents()).toEqual(before)
})

test('comparing hashes detects a replica that lost a key, and it is replaced', async () => {
  const cluster = await startCluster({ initialRanges: 4 })
  const [first, , victim] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  for (let i = 0; i < 16; i++) await put(first.url, `${prefixInRange(i)}-key`, `value ${i}`)
  const before = await untilHealthy(first)
  const { rangeId } = (await rangeOf(first, `${prefixInRange(7)}-key`))!
  const hashes = async (): Promise<Set<string | null>> => {
    const { ranges } = await first.json<Info<typeof HashesSchema>>(`/v1/admin/hash?range=${rangeId}`, {
      method: 'POST',
    })
    return new Set(ranges[0]!.replicas.map(({ hash }) => hash))
  }
  // Hashing also makes every replica apply all writes so far.
  expect((await hashes()).size).toBe(1)
  // A graceful stop flushes the state, so replaying the log cannot restore the key.
  await victim.stop()
  const database = new ClassicLevel(join(victim.dataPath, 'state'))
  const key = `ddefault\x00${prefixInRange(7)}-key`
  expect(await database.get(key)).toBeDefined()
  await database.del(key, { sync: true })
  await database.close()
  victim.start()
  await victim.waitUntilReady()
  await untilHealthy(first)

  expect((await hashes()).size).toBe(2)
  expect(cluster.nodes.some((node) => node.log(1e6).includes('"event":"replicas-diverged"'))).toBe(true)
  const idOnVictim = async ({ ranges }: RangesPage): Promise<number> => {
    const nodeId = await victim.nodeId()
    const range = ranges.find((one) => one.rangeId === rangeId)!
    return range.replicas.find((one) => one.nodeId === nodeId)!.replicaId
  }
  const wrong = await idOnVictim(before)
  await eventually('another replica in its place', async () => (await idOnVictim(await untilHealthy(first))) !== wrong)
  expect((await hashes()).size).toBe(1)
  expect(await get(victim.url, `${prefixInRange(7)}-key`)).toBe('value 7')
})

async function rangeOf(node: NodeProcess, key: string): Promise<RangeInfo | undefined> {
  const { ranges } = await node.json(`/v1/admin/ranges?key=${key}`)
  return ranges[0]
}
