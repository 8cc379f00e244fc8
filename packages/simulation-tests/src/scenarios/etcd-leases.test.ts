import { CordilleraError, Deferred, keyFromBytes, sleep } from '@cordillera/base'
import { ETCD_META_SPAN, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { Router } from '@cordillera/router'
import { expect, test, vi } from 'vitest'
import type { Step } from '../checkers/etcd-model.js'
import { ALL, EtcdFixture, loginWith, RecordedWatchStream } from '../testing/etcd-fixture.js'
import { sendTxn } from '../workloads/etcd-requests.js'
import { FULL_SCAN } from '../workloads/requests.js'

const LEASE = { id: 7n, keys: true }
const LARGE = { segmentBytes: 1 << 20, limits: { stateFlushBytes: 4 << 20 } }
const attach = (key: string): Step => ({ kind: 'put', key, value: '', lease: 7, prevKv: false })

/** Lease 7 holds the key `a`, and a reaper is elected. */
async function withLease(ttl: number, nodes = 3): Promise<EtcdFixture> {
  const etcd = await EtcdFixture.start({ nodes, ...LARGE })
  await etcd.send(({ leases }, call) => leases.grant({ ttl, ...LEASE }, call))
  await etcd.run(attach('a'))
  await etcd.world.until(() => etcd.reaper !== undefined)
  return etcd
}

function untilExpired(etcd: EtcdFixture, timeoutMs: number): Promise<void> {
  return etcd.world.until(
    () => etcd.up.some((machine) => etcd.gateways.of(machine).streamStats.leasesExpired > 0),
    timeoutMs,
  )
}

type Method = 'write' | 'commit'

/** Attaches `b`. With a delete of a range, that takes a snapshot and a `commit`. */
function txnFor(method: Method) {
  const scan: Step[] = method === 'commit' ? [{ kind: 'delete', key: 'x', end: 'y', prevKv: false }] : []
  return { compare: [], success: [attach('b'), ...scan], failure: [] }
}

/** Delays the next call of the method until `act` has run. */
function runBefore(transactions: Router['transactions'], method: Method, act: () => Promise<unknown>): void {
  vi.spyOn(transactions, method).mockImplementationOnce(async (...args: unknown[]) => {
    await act()
    return Reflect.apply(transactions[method], transactions, args)
  })
}

async function countRows({ world }: EtcdFixture): Promise<number> {
  return (await world.settle(world.node.router.scan({ ...FULL_SCAN, ...ETCD_META_SPAN }, world.deadlineMs))).entries
    .length
}

async function expectHistoryToExpire(etcd: EtcdFixture): Promise<void> {
  const { world } = etcd
  const revision = await etcd.send((gateway, call) => gateway.revision(call))
  await etcd.send(({ kv }, call) => kv.compact({ revision, physical: false }, call))
  await world.pass(30_000)
  const old = etcd.up[0]!.node!.router.getAt(ETCD_META_SPAN.start, revision - 2, world.deadlineMs)
  await expect(world.settle(old)).rejects.toMatchObject({ code: 'SNAPSHOT_EXPIRED' })
}

test('before the first etcd request, no gateway watches, writes or holds a snapshot', async () => {
  const etcd = await EtcdFixture.start()
  await etcd.world.pass(10_000)
  expect(etcd.up.map(({ node }) => node!.snapshots.size)).toEqual([0, 0, 0])
  expect([etcd.world.sum('watches'), await countRows(etcd)]).toEqual([0, 0])
})

test('every gateway knows the time that is left, and the lease ends just after it', async () => {
  const etcd = await withLease(10)
  await etcd.world.pass(5_000)
  await etcd.send(({ leases }, call) => leases.keepAlive(LEASE, call), etcd.up[1])
  await etcd.world.pass(3_500)
  for (const machine of etcd.up) {
    const { ttl, grantedTtl, keys } = await etcd.send(({ leases }, call) => leases.timeToLive(LEASE, call), machine)
    expect([ttl, grantedTtl, keys.map(keyFromBytes)]).toEqual([6, 10, ['a']])
  }
  await etcd.world.pass(6_300)
  expect(await etcd.keys()).toEqual(['a'])
  await untilExpired(etcd, 1_000)
  expect(await etcd.keys()).toEqual([])
  expect(await etcd.send(({ leases }, call) => leases.timeToLive(LEASE, call))).toMatchObject({ ttl: -1 })
  expect(await etcd.send(({ leases }, call) => leases.keepAlive(LEASE, call))).toMatchObject({ ttl: 0 })
  await expect(etcd.send(({ leases }, call) => leases.revoke(LEASE, call))).rejects.toThrow('lease not found')
})

test('a lease expires although many earlier ones wait for a lost range', async () => {
  const etcd = await withLease(6, 1)
  const grant = (id: bigint) => etcd.send(({ leases }, call) => leases.grant({ ttl: 3, id }, call))
  for (let id = 100n; id < 164n; id++) await grant(id)
  const { transactions, stats } = etcd.world.node.router
  const commit = vi.spyOn(transactions, 'commit').mockReturnValue(new Promise(() => {}))
  Object.defineProperty(stats, 'operationsLeaderless', { get: () => 64, set: () => {} })
  await etcd.world.until(() => commit.mock.calls.length === 64)
  commit.mockRestore()
  await untilExpired(etcd, 6_000)
  expect(await etcd.keys()).toEqual([])
})

test('a grant checks its id and its TTL', async () => {
  const etcd = await withLease(10, 1)
  const grant = (id: bigint, ttl: number) => etcd.send(({ leases }, call) => leases.grant({ id, ttl }, call))
  await expect(grant(7n, 10)).rejects.toThrow('already exists')
  await expect(grant(8n, 1e10)).rejects.toThrow('too large')
  expect(await grant(-1n, 0)).toMatchObject({ id: -1n, ttl: 2 })
  const { id } = await grant(0n, 9e9)
  expect((await etcd.send(({ leases }, call) => leases.list(call))).leases).toEqual([{ id: 7n }, { id }, { id: -1n }])
})

test('a lease gives no access to the keys of others', async () => {
  const etcd = await withLease(10, 1)
  for (const method of ['revoke', 'timeToLive', 'keepAlive'] as const) {
    const login = loginWith(() => false)
    await expect(etcd.send(({ leases }, call) => leases[method](LEASE, { ...call, login }))).rejects.toMatchObject({
      code: 'PERMISSION_DENIED',
    })
  }
})

test('a jump of all wall clocks does not end a lease', async () => {
  const etcd = await withLease(10)
  for (const { clock } of etcd.up) clock.jump(3_600_000)
  await etcd.world.pass(9_500)
  expect(await etcd.keys()).toEqual(['a'])
  await untilExpired(etcd, 10_000)
})

test('a reaper whose timers run fast does not end a lease', async () => {
  const etcd = await withLease(10)
  // The oracle's clock protects the lease, so it must be on another machine.
  const reaper = etcd.reaper!
  if (reaper.node!.driver.current !== undefined) {
    const { nodeId } = etcd.up.find((machine) => machine !== reaper)!.node!.identity
    await etcd.world.settle(reaper.node!.operations.replicaChanger.transfer(SYSTEM_RANGE_ID, nodeId, 10_000))
  }
  await etcd.send(({ leases }, call) => leases.keepAlive(LEASE, call))
  expect([etcd.reaper === reaper, reaper.node!.driver.current]).toEqual([true, undefined])
  reaper.clock.drift(1.5)
  await etcd.world.pass(9_500)
  expect(await etcd.keys()).toEqual(['a'])
})

test.for([4_000, 30_000])('an outage of %i ms does not count against a lease', async (outageMs) => {
  const etcd = await withLease(4)
  await etcd.world.pass(500)
  for (const machine of etcd.up) if (machine !== etcd.reaper) machine.pause()
  await etcd.world.pass(outageMs)
  for (const machine of etcd.up) machine.resume()
  await etcd.keys()
  await etcd.world.pass(1_000)
  expect(await etcd.send(({ leases }, call) => leases.keepAlive(LEASE, call))).toMatchObject({ ttl: 4 })
  await untilExpired(etcd, 20_000)
})

test.for(['the reaper is killed', 'all nodes restart'])('a lease ends without a request after %s', async (fault) => {
  const etcd = await withLease(3)
  const victims = fault === 'all nodes restart' ? etcd.up : [etcd.reaper!]
  for (const machine of victims) machine.crash('killed')
  if (etcd.up.length === 0) for (const machine of victims) machine.start()
  await untilExpired(etcd, 20_000)
  expect(await etcd.keys()).toEqual([])
})

test('with round trips of 500 ms, a new reaper ends a lease, and history expires', async () => {
  const etcd = await withLease(10, 5)
  const { world } = etcd
  for (const from of etcd.up) for (const to of etcd.up) world.cluster.network.slow(from.address, to.address, 250)
  etcd.reaper!.crash('killed')
  await untilExpired(etcd, 240_000)
  expect(etcd.up.filter((machine) => etcd.gateways.of(machine).streamStats.isReaper)).toHaveLength(1)
  await expectHistoryToExpire(etcd)
})

test('an expired lease and its key end with one write', async () => {
  const etcd = await withLease(3)
  const steps = vi.spyOn(etcd.reaper!.node!.router.transactions.stepSender, 'send')
  await untilExpired(etcd, 5_000)
  expect(steps.mock.calls.map(([, { step }]) => step)).toEqual(['group'])
})

test.for([
  ['before', 'write'],
  ['before', 'commit'],
  ['after', 'commit'],
] as const)('an expiry deletes a last key that was planned %s it, for a %s', async ([when, method]) => {
  const etcd = await withLease(4)
  const other = etcd.up.find((machine) => machine !== etcd.reaper)!
  const [reaping, attaching] = [etcd.reaper!.node!.router.transactions, other.node!.router.transactions]
  const hasRead = new Deferred<void>()
  const put = () => etcd.gateways.call(other, 20_000, (gateway, call) => sendTxn(gateway, txnFor(method), call))
  runBefore(attaching, method, () => hasRead.promise)
  const early = when === 'before' ? put() : undefined
  let answer: unknown
  runBefore(reaping, 'commit', async () => {
    hasRead.resolve()
    answer = await (early ?? put())
  })
  await untilExpired(etcd, 10_000)
  expect(answer).toMatchObject({ succeeded: true })
  expect(await etcd.keys()).toEqual([])
})

const LOCK = { compare: [{ key: 'b', modRevision: 0 }], success: [attach('b')], failure: [] }

test('a lock needs no snapshot, and reads only when it is first taken', async () => {
  const etcd = await withLease(60, 1)
  const { router, snapshots } = etcd.world.node
  const opened = vi.spyOn(snapshots, 'openShared')
  const { readRequests } = router.stats
  for (let turn = 0; turn < 3; turn++) {
    expect(await etcd.send((gateway, call) => sendTxn(gateway, LOCK, call))).toMatchObject({ succeeded: true })
    await etcd.delete({ key: 'b' })
  }
  expect([opened.mock.calls.length, router.stats.readRequests - readRequests]).toEqual([0, 1])
})

test('deleting a lock that has moved to another lease removes it from that lease', async () => {
  const etcd = await withLease(60)
  await etcd.send(({ leases }, call) => leases.grant({ ttl: 60, id: 8n }, call))
  await etcd.send((gateway, call) => sendTxn(gateway, LOCK, call))
  await etcd.put('b', '', 8)
  await etcd.delete({ key: 'b' })
  const { keys } = await etcd.send(({ leases }, call) => leases.timeToLive({ id: 8n, keys: true }, call))
  expect([keys, await etcd.keys()]).toEqual([[], ['a']])
})

test('history expires although each of its reads takes three seconds', async () => {
  const etcd = await withLease(600)
  const { world } = etcd
  for (const { node } of etcd.up) {
    const getAt = node!.router.getAt.bind(node!.router)
    vi.spyOn(node!.router, 'getAt').mockImplementation(async (...args) => {
      await sleep(world.cluster.clock, 3_000)
      return getAt(...args)
    })
  }
  await expectHistoryToExpire(etcd)
})

test('a renewal that the reaper has not seen yet saves the lease', async () => {
  const etcd = await withLease(4)
  const { transactions } = etcd.reaper!.node!.router
  const other = etcd.up.find((machine) => machine !== etcd.reaper)!
  let renewal: unknown
  vi.spyOn(transactions, 'commit').mockImplementationOnce(async (...revocation) => {
    renewal = await etcd.gateways.call(other, 5_000, ({ leases }, call) => leases.keepAlive(LEASE, call))
    return transactions.commit(...revocation)
  })
  await etcd.world.until(() => renewal !== undefined)
  expect(renewal).toMatchObject({ ttl: 4 })
  await etcd.world.pass(3_000)
  expect(await etcd.keys()).toEqual(['a'])
  await untilExpired(etcd, 5_000)
})

test.for(['write', 'commit'] as const)('no key joins a lease that ends just before the %s', async (method) => {
  const etcd = await withLease(60, 1)
  const machine = etcd.up[0]!
  runBefore(machine.node!.router.transactions, method, () =>
    etcd.gateways.call(machine, 5_000, ({ leases }, call) => leases.revoke(LEASE, call)),
  )
  await expect(etcd.run(...txnFor(method).success)).rejects.toThrow('lease not found')
  expect(await etcd.keys()).toEqual([])
})

test('a reaper that closes is replaced within a heartbeat', async () => {
  const etcd = await withLease(60)
  await etcd.world.settle(etcd.gateways.of(etcd.reaper!).close())
  await etcd.world.until(() => etcd.reaper !== undefined, 2_500)
})

test('a reaper that cannot read the leases hands over', async () => {
  const etcd = await withLease(3)
  const first = etcd.reaper!
  const scans = etcd.up.map(({ node }) => vi.spyOn(node!.router, 'scan'))
  await etcd.world.settle(etcd.gateways.of(first).close())
  for (const scan of scans) scan.mockRejectedValue(new CordilleraError('UNAVAILABLE'))
  await etcd.world.until(() => etcd.reaper !== undefined)
  for (const [i, scan] of scans.entries()) if (etcd.up[i] !== etcd.reaper) scan.mockRestore()
  await untilExpired(etcd, 15_000)
})

test('a revocation beats clients that keep attaching keys', async () => {
  const etcd = await withLease(3_600)
  const machine = etcd.up[1]!
  const writers = [0, 1, 2, 3].map(async (writer) => {
    for (let i = 0; ; i++) {
      const txn = { compare: [], success: [attach(writer === 0 ? 'a' : `${writer}/${i}`)], failure: [] }
      await etcd.gateways.call(machine, 20_000, (gateway, call) => sendTxn(gateway, txn, call))
    }
  })
  const ended = Promise.all(writers.map((writer) => expect(writer).rejects.toThrow('lease not found')))
  await etcd.world.pass(100)
  await etcd.send(({ leases }, call) => leases.revoke(LEASE, call))
  await etcd.world.settle(ended)
  expect(await etcd.keys()).toEqual([])
})

test('the reaper finishes the revocation of many keys, and spares one that was detached', async () => {
  const etcd = await withLease(3_600)
  for (let i = 0; i < 32; i++) await etcd.run(...Array.from({ length: 100 }, (_, j) => attach(`k${i}/${j}`)))
  await etcd.run(attach('z'))
  const client = new RecordedWatchStream(etcd)
  await client.create(ALL)
  const victim = etcd.up[2]!
  void etcd.gateways.call(victim, 20_000, ({ leases }, call) => leases.revoke(LEASE, call))
  await etcd.world.until(() => client.of(0n).length > 0)
  victim.crash('killed')
  await expect(etcd.run(attach('b'))).rejects.toThrow('lease not found')
  await etcd.put('z', 'detached')
  await untilExpired(etcd, 30_000)
  expect(await etcd.keys()).toEqual(['z'])
  expect(await client.synced(0n)).toHaveLength(3_202)
  // Only the rows `first` and `elected` stay.
  expect(await countRows(etcd)).toBe(2)
})
