import { etcdBudgetOf, WatchFilter } from '@cordillera/etcd'
import { expect, test } from 'vitest'
import { ALL, EtcdFixture, loginWith, RecordedWatchStream } from '../testing/etcd-fixture.js'
import { rangeRequest, sendTxn } from '../workloads/etcd-requests.js'

const SINGLE_NODE = { nodes: 1, segmentBytes: 4 << 20 }

test('watches get their ids as in etcd, and a refusal leaves the others running', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  const client = new RecordedWatchStream(etcd)
  for (const watchId of [1n, 0n, 0n]) await client.create(ALL, { watchId })
  expect(client.messages.map(({ watchId }) => watchId)).toEqual([1n, 0n, 2n])
  const refused = (reason: RegExp) => ({ watchId: -1n, canceled: true, cancelReason: expect.stringMatching(reason) })
  expect(await client.create(ALL, { watchId: 2n })).toMatchObject(refused(/duplicate watch ID/))
  expect(await client.create({ key: 'b', end: 'a' })).toMatchObject(refused(/range is empty/))
  expect(await client.create(ALL, { filters: [7] })).toMatchObject(refused(/unknown filter/))
  for (const watchId of [1n, 1n]) await client.send({ cancelRequest: { watchId } })
  await etcd.put('a', '1')
  expect(await client.synced(2n)).toEqual(['a:>1'])
  expect(client.of(1n)).toMatchObject([{ canceled: true }])
  client.stream.close()
  expect(etcd.gateways.of(etcd.up[0]!).streamStats.watches).toBe(0)
})

test('a watch from an old revision has previous values, also those that a filter hides', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  await etcd.put('a', '1')
  const startRevision = await etcd.put('a', '2')
  await etcd.delete(ALL)
  await etcd.put('a', '3')
  await etcd.delete(ALL)
  const client = new RecordedWatchStream(etcd)
  await client.create(ALL, { startRevision, prevKv: true })
  await client.create(ALL, { startRevision, prevKv: true, filters: [WatchFilter.NOPUT] })
  await client.create({ key: 'a' }, { startRevision: 1, filters: [WatchFilter.NODELETE] })
  expect(await client.synced(0n)).toEqual(['a:1>2', 'a:2>', 'a:>3', 'a:3>'])
  expect(await client.synced(1n)).toEqual(['a:2>', 'a:3>'])
  expect(await client.synced(2n)).toEqual(['a:>1', 'a:>2', 'a:>3'])
})

test('a watch from a future revision is silent until then', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  const client = new RecordedWatchStream(etcd)
  await client.create(ALL, { startRevision: (await etcd.put('a', '1')) + 2_000_000, prevKv: true })
  await etcd.put('a', '2')
  await client.send({ progressRequest: {} })
  await etcd.world.pass(2_000)
  expect(client.of(0n)).toEqual([])
  await etcd.put('a', '3')
  expect(await client.synced(0n)).toEqual(['a:2>3'])
})

test('a revision of another cluster counts as compacted, although nobody has compacted', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  const revision = await etcd.put('a', '1')
  const client = new RecordedWatchStream(etcd)
  // An etcd that counts its revisions, an earlier cluster, and one whose clock was ahead.
  const foreign = [3, revision - 60_000_000, revision + 60_000_000]
  for (const [id, startRevision] of foreign.entries()) {
    await client.create(ALL, { startRevision })
    expect(client.of(BigInt(id))).toMatchObject([{ canceled: true, events: [] }])
    const read = etcd.send(({ kv }, call) => kv.range(rangeRequest(ALL, startRevision), call))
    await expect(read).rejects.toThrow(startRevision > revision ? 'future' : 'compacted')
  }
  for (const startRevision of [2, client.of(0n)[0]!.compactRevision]) {
    expect(await client.synced((await client.create(ALL, { startRevision })).watchId)).toEqual(['a:>1'])
  }
})

test('a recovery that loses a write ends the watches that have seen it', async () => {
  const etcd = await EtcdFixture.start()
  const { world } = etcd
  const [survivor, ...lost] = world.cluster.machines
  await etcd.put('a', 'kept')
  const open = new RecordedWatchStream(etcd)
  await open.create(ALL)
  await world.pass(2_000)
  // The survivor misses the write, and later the timestamps that a client has seen.
  for (const { address } of lost) world.cluster.network.block(address, survivor!.address)
  await world.pass(15_000)
  const write = { kind: 'put', key: 'a', value: 'lost', lease: 0, prevKv: false } as const
  const txn = { compare: [], success: [write], failure: [] }
  const { revision } = await etcd.send((gateway, call) => sendTxn(gateway, txn, call), lost[0])
  for (const machine of lost) machine.crash('power-lost')
  await world.pass(20_000)
  const rangeIds = survivor!.replicas.map(({ descriptor }) => descriptor.rangeId).sort()
  for (const rangeId of rangeIds) {
    const { operatorId } = await world.settle(world.node.placement.recoverRange(rangeId, true))
    await world.settle(world.node.placement.awaitOperator(operatorId, 30_000))
  }
  const resumed = new RecordedWatchStream(etcd)
  await resumed.create(ALL, { startRevision: revision + 1 })
  for (const client of [open, resumed]) {
    await world.until(() => client.of(0n).length > 0)
    expect(client.of(0n)).toMatchObject([{ canceled: true, events: [] }])
    expect(client.of(0n)[0]!.compactRevision).toBeGreaterThan(revision)
  }
})

test.for(['Compact', 'age'])('a watch of history that is lost to %s names a start that works', async (cause) => {
  const etcd = await EtcdFixture.start(SINGLE_NODE, { watchHistoryMs: 10_000 })
  await etcd.put('a', '0')
  const startRevision = await etcd.put('a', '1')
  const revision = await etcd.put('a', '2')
  if (cause === 'age') await etcd.world.pass(60_000)
  else await etcd.send(({ kv }, call) => kv.compact({ revision, physical: true }, call))
  const client = new RecordedWatchStream(etcd)
  await client.create(ALL, { startRevision, prevKv: true })
  await etcd.world.until(() => client.of(0n).length > 0)
  expect(client.of(0n)).toMatchObject([{ canceled: true, events: [] }])
  await etcd.put('a', '3')
  await client.create(ALL, { startRevision: client.of(0n)[0]!.compactRevision, prevKv: true })
  expect(await client.synced(1n)).toEqual(cause === 'age' ? ['a:2>3'] : ['a:1>2', 'a:2>3'])
})

test('progress passes writes to other keys, and filtered events do not delay it', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  const client = new RecordedWatchStream(etcd)
  await client.create({ key: 'a' })
  await client.create({ key: 'a' }, { progressNotify: true })
  await client.create(ALL, { progressNotify: true, filters: [WatchFilter.NOPUT] })
  const revisions: number[] = []
  for (; revisions.length < 20; await etcd.world.pass(1_000)) revisions.push(await etcd.put('b', ''))
  expect(client.of(0n)).toEqual([])
  for (const id of [1n, 2n]) expect(client.of(id).at(-1)!.header.revision).toBeGreaterThan(revisions[0]!)
  const revision = await etcd.put('b', '')
  await client.synced(0n)
  expect(client.of(0n)[0]!.header.revision).toBeGreaterThan(revision)
})

test('progress keeps coming until Kubernetes may ask again, for the watches that want it', async () => {
  const etcd = await EtcdFixture.start()
  const client = new RecordedWatchStream(etcd)
  for (const progressNotify of [true, false]) await client.create({ key: 'a' }, { progressNotify })
  await etcd.world.pass(500)
  await client.synced(0n)
  for (const machine of etcd.up.slice(1)) {
    const revision = await etcd.send((gateway, call) => gateway.revision(call), machine)
    await etcd.world.until(() => client.of(0n).at(-1)!.header.revision >= revision, 40)
  }
  await etcd.world.pass(200)
  const { length } = client.messages
  await etcd.world.pass(2_000)
  expect([client.messages.length, client.of(1n).length]).toEqual([length, 1])
})

test('a large revision is divided only on request, and nothing comes between its fragments', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  for (const key of 'abc') await etcd.put(key, 'x'.repeat(400_000))
  const client = new RecordedWatchStream(etcd)
  for (const fragment of [true, true, false]) await client.create(ALL, { prevKv: true, fragment })
  await etcd.delete(ALL)
  await etcd.world.until(() => client.messages.length === 8)
  const shapes = client.messages.map(
    ({ watchId, events, fragment }) => `${watchId}:${events.length}${fragment ? '+' : '.'}`,
  )
  for (const shape of ['0:2+0:1.', '1:2+1:1.', '2:3.']) expect(shapes.join('')).toContain(shape)
})

test('every watch gets a revision whose previous values only one of them may hold at a time', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  for (const key of 'abcde') await etcd.put(key, 'x'.repeat(800_000))
  const client = new RecordedWatchStream(etcd)
  for (let i = 0; i < 3; i++) await client.create(ALL, { prevKv: true })
  await etcd.delete(ALL)
  await etcd.world.until(() => client.messages.length === 6)
  const sizes = client.messages.slice(3).map(({ events }) => events.map(({ prevKv }) => prevKv?.value.length))
  expect(sizes).toEqual(Array(3).fill(Array(5).fill(800_000)))
})

test('a revision whose previous values can never fit cancels its watch', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  for (let i = 0; i < 3; i++) await etcd.put(`k${i}`, 'x'.repeat(3 << 20))
  const client = new RecordedWatchStream(etcd)
  await client.create(ALL, { prevKv: true })
  await etcd.delete(ALL)
  await etcd.world.until(() => client.messages.length === 2)
  const { canceled, cancelReason } = client.messages[1]!
  expect([canceled, cancelReason]).toEqual([true, expect.stringContaining('needs more memory')])
})

test('a watch waits for memory without holding its events, and then misses nothing', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  const client = new RecordedWatchStream(etcd)
  await client.create(ALL)
  const budget = etcd.gateways.budgetOf(etcd.up[0]!)
  const { answers } = etcdBudgetOf(budget)
  const other = answers.open(undefined)
  other.charge(Math.floor((budget.bytesMax * 2) / 3))
  const watches = etcd.world.sum('watches')
  await etcd.put('a', 'x'.repeat(100_000))
  await etcd.world.until(() => answers.stats.delayed === 1)
  expect(etcd.world.sum('watches')).toBe(watches - 1)
  await etcd.put('b', '')
  other.close()
  expect(await client.synced(0n)).toHaveLength(2)
  client.stream.close()
  expect(answers.bytes).toBe(0)
})

test('a stalled stream holds little, delays nobody, and misses nothing', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  const [slow, fast] = [new RecordedWatchStream(etcd), new RecordedWatchStream(etcd)]
  for (let i = 0; i < 100; i++) await slow.create(ALL)
  await fast.create(ALL)
  slow.hasRoom = false
  const revisions = [await etcd.put('a', 'x'.repeat(500_000)), await etcd.put('b', '')]
  expect(await fast.synced(0n)).toHaveLength(2)
  expect(slow.messages.length).toBeLessThanOrEqual(108)
  // The watches beyond the memory limit have dropped their events, and closed the engine's watch.
  expect(etcd.world.sum('watches')).toBeLessThan(50)
  slow.hasRoom = true
  slow.stream.onDrain()
  await etcd.world.until(() => slow.messages.flatMap(({ events }) => events).length >= 200)
  for (let id = 0n; id < 100n; id++) {
    expect(slow.of(id).flatMap(({ events }) => events.map(({ kv }) => kv.modRevision))).toEqual(revisions)
  }
})

test('a node that is cut off ends only the streams that require a leader', async () => {
  const etcd = await EtcdFixture.start()
  const [strict, patient] = [new RecordedWatchStream(etcd, { requiresLeader: true }), new RecordedWatchStream(etcd)]
  for (const client of [strict, patient]) await client.create(ALL)
  for (const machine of etcd.up.slice(1)) machine.pause()
  await etcd.world.until(() => strict.error !== undefined, 20_000)
  expect(strict.error).toMatchObject({ message: 'etcdserver: no leader' })
  for (const machine of etcd.up) machine.resume()
  await etcd.put('a', '1')
  expect(await patient.synced(0n)).toEqual(['a:>1'])
})

test('a watch needs its grant at the start and for every event', async () => {
  const etcd = await EtcdFixture.start(SINGLE_NODE)
  let granted = 'abc'
  const client = new RecordedWatchStream(etcd, { login: loginWith((key) => granted.includes(key.at(-1)!)) })
  const denied = { canceled: true, events: [], cancelReason: expect.stringContaining('permission denied') }
  for (const key of granted) await client.create({ key })
  expect(await client.create({ key: 'd' })).toMatchObject(denied)
  granted = 'a'
  for (const key of 'ab') await etcd.put(key, '1')
  await etcd.world.until(() => client.of(2n).length > 0, 6_000)
  expect([...client.of(1n), ...client.of(2n)]).toMatchObject([denied, denied])
  expect(await client.synced(0n)).toEqual(['a:>1'])
})
