import { Buffer } from 'node:buffer'
import { bucketPrefixes, hashedKey, keyspacePrefix } from '@cordillera/ranges'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { PREFIX, put } from '../workloads/requests.js'

// With two ranges, keys that begin with a digit are in the first, and `x` to `z` in the second.
let world: WatchFixture
afterEach(() => expect(world.cluster.failures).toEqual([]))

const COMPACTED = { code: 'COMPACTED' }

describe('a watch', { timeout: 60_000 }, () => {
  it('yields whole transactions at once, and resumes after any version at any node', async () => {
    world = await WatchFixture.start()
    const early = await world.put('1', 'early')
    const watcher = await world.watch()
    const first = await world.put('1', 'a')
    const second = await world.settle(world.batch(['2', 'z'], 'b'))
    await world.settle(new Promise((done) => world.node.router.delete(`${PREFIX}1`, world.deadlineMs, done)))
    await world.until(() => watcher.items.length === 3, 50)
    expect(watcher.events).toEqual(['put 1=a', 'put 2=b', 'put z=b', 'del 1'])
    expect(watcher.items.slice(0, 2).map(({ version }) => version)).toEqual([first, second])

    await world.pass(4_000)
    for (const gateway of [world.cluster.nodes()[1]!, await world.connect()]) {
      const eventsAfter = async (since: number) => world.synced(await world.watch({ since, values: false }, gateway))
      expect(await eventsAfter(second)).toEqual(['del 1'])
      expect(await eventsAfter(second - 1)).toEqual(['put 2=', 'put z=', 'del 1'])
      await expect(eventsAfter(early - 1)).rejects.toMatchObject(COMPACTED)
      await expect(eventsAfter(second + 1e9)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
      expect(await world.synced(await world.watch({ start: 'b', end: 'a', initial: true }, gateway))).toEqual([])
    }
  })

  it('gets the changes of spans within one range without asking for them', async () => {
    world = await WatchFixture.start()
    const gateway = world.cluster.nodes().find((node) => node !== world.leaderOf('1').node)
    const low = await world.watch({ end: '2' }, gateway)
    const high = await world.watch({ start: '2', end: '3', values: false }, gateway)
    await world.pass(1_500)
    const write = async (value: string) => {
      for (const key of ['1', '2']) await world.put(key, value)
      await world.pass(50)
      return world.sum('watch_queries_total')
    }
    const queries = await write('a')
    expect([await write('b'), await write('c')]).toEqual([queries, queries])
    expect(low.events).toEqual(['put 1=a', 'put 1=b', 'put 1=c'])
    expect(high.events).toEqual(['put 2=', 'put 2=', 'put 2='])
  })

  it('lets the leader of an idle range close it without asking its peers', async () => {
    world = await WatchFixture.start()
    const leader = world.leaderOf('z')
    const watcher = await world.watch(
      {},
      world.cluster.nodes().find((node) => node !== leader.node),
    )
    await world.pass(1_500)
    const countPeers = vi.spyOn(world.replicaOf(leader, 'z')!, 'confirm')
    await world.put('1', 'a')
    await world.until(() => watcher.events.length === 1, 50)
    expect(countPeers).not.toHaveBeenCalled()
  })

  it('offers no version to resume from until the existing entries are complete', async () => {
    world = await WatchFixture.start({ nodes: 1 })
    const keyOf = (i: number) => hashedKey(keyspacePrefix('wide', true), `${10_000 + i}`)
    const keys = Array.from({ length: 1_500 }, (_, i) => keyOf(i))
    const mutations = keys.map((key) => ({ kind: 'put', key, value: Buffer.from('v') }) as const)
    await world.settle(world.node.router.transactions.write(mutations, world.deadlineMs))
    const { watch } = await world.open({ prefixes: bucketPrefixes('wide'), start: '1', end: '2', initial: true })
    const next = async () => (await world.settle(watch.next()))![0]!
    const first = await next()
    expect([first.reset, first.more, watch.version]).toEqual([true, true, 0])
    const version = await world.settle(put(world.node, keyOf(2_000), 'new', world.deadlineMs, {}))
    const last = await next()
    expect([last.reset, last.more, watch.version]).toEqual([undefined, undefined, first.version])
    expect([...first.events, ...last.events].map(({ key }) => key)).toEqual(keys)
    expect(await next()).toMatchObject({ version, events: [{ key: keyOf(2_000) }] })
  })

  it('syncs at once on a quiet span', async () => {
    world = await WatchFixture.start()
    for (const gateway of [world.node, await world.connect()]) {
      const watcher = await world.watch({}, gateway)
      await world.pass(500)
      const sinceMs = world.cluster.clock.now()
      await world.synced(watcher)
      expect(world.cluster.clock.now() - sinceMs).toBeLessThan(100)
    }
  })

  it('of a client keeps up while sync is called without a pause', async () => {
    // The default network delays a rare message by 15 ms, and two of those exceed the limit below.
    world = await WatchFixture.start({ delays: { minMs: 0.1, maxMs: 1, rareEvery: 1, rareMs: 0 } })
    const watcher = await world.watch({}, await world.connect())
    const { clock } = world.cluster
    const sync = (): void => {
      void watcher.watch.sync()
      clock.after(0.1, sync)
    }
    sync()
    for (let i = 1; i <= 20; i++) {
      await world.put('1', 'a')
      await world.until(() => watcher.events.length === i, 20)
    }
  })

  it('of a client accepts bounds that are longer than any key, as a scan does', async () => {
    world = await WatchFixture.start({ nodes: 1 })
    await world.settle(world.batch(['a', 'b', 'c', 'd'], 'v'))
    const client = await world.connect()
    const [start, end] = ['a'.repeat(9_000), 'c'.repeat(9_000)]
    expect(await world.synced(await world.watch({ start, end, initial: true }, client))).toEqual(['put b=v', 'put c=v'])
    const page = { reverse: true, limit: 9, bytesMax: 999, values: false, at: 0 }
    const scan = client.router.scan({ start: PREFIX + start, end: PREFIX + end, ...page }, world.deadlineMs)
    expect((await world.settle(scan)).entries.map(({ key }) => key)).toEqual([`${PREFIX}c`, `${PREFIX}b`])
  })

  it('is refused if its client has too many', async () => {
    world = await WatchFixture.start({ nodes: 1 })
    const { router } = await world.connect()
    const plan = { prefixes: [PREFIX], start: '', end: null, values: true }
    for (let i = 0; i < 16_384; i++) router.watch(plan)
    await expect(world.settle(router.watch(plan).started)).rejects.toMatchObject({ code: 'OVERLOADED' })
  })

  it('yields one expire for each entry within two seconds, and none for a renewed one', async () => {
    world = await WatchFixture.start({ limits: { stateFlushMs: 60_000 } })
    await world.put('flushed', 'v', { ttlMs: 3_000 })
    await world.put('renewed', 'v'.repeat(9_000), { ttlMs: 3_000 })
    await world.pass(500)
    await world.put('before', 'v', { ttlMs: 2_500 })
    const watcher = await world.watch()
    await world.put('after', 'v', { ttlMs: 2_500 })
    await world.put('renewed', 'v', { ttlMs: 7_000 })
    const expired = () => watcher.events.slice(2).sort()
    await world.pass(4_500)
    expect(expired()).toEqual(['expire after', 'expire before', 'expire flushed'])
    await world.pass(4_500)
    expect(expired()).toEqual(['expire after', 'expire before', 'expire flushed', 'expire renewed'])
  })

  it('carries a batch that is larger than any message as one item', async () => {
    world = await WatchFixture.start({ segmentBytes: 32 << 20 })
    const watcher = await world.watch({}, await world.connect())
    await world.settle(world.batch(['1', 'z'], 'v'.repeat(9 << 20)))
    await world.until(() => watcher.items.length > 0)
    expect(watcher.items[0]!.events.map(({ value }) => value.length)).toEqual([9 << 20, 9 << 20])
  })

  it('serves a slow reader from the history, and tells one that is too slow', async () => {
    world = await WatchFixture.start({ nodes: 1, segmentBytes: 4 << 20 }, { watchHistoryMs: 4_000 })
    const [fast, slow, late] = [await world.watch(), await world.open(), await world.open()]
    const anew = await world.open({ since: late.watch.version, initial: true })
    for (let i = 0; i < 24; i++) await world.put('1', `${i}`.padEnd(256 << 10))
    expect(await world.synced(fast)).toHaveLength(24)
    expect(world.sum('watch_buffer_bytes')).toBeLessThan(4 << 20)
    void slow.read()
    expect(await world.synced(slow)).toEqual(fast.events)

    await world.until(() => world.sum('watch_history_bytes') === 0, 8_000)
    for (const watcher of [late, anew]) void watcher.read()
    await expect(world.synced(late)).rejects.toMatchObject(COMPACTED)
    expect(await world.synced(anew)).toEqual(fast.events.slice(-1))
    expect(anew.items[0]!.reset).toBe(true)
    await world.put('1', 'later')
    expect(await world.synced(fast)).toHaveLength(25)
  })
})

describe('the cost of watches', { timeout: 60_000 }, () => {
  it('only watched spans are recorded, and only while they are watched', async () => {
    world = await WatchFixture.start({ nodes: 1 }, { watchHistoryMs: 1_000 })
    const [kept, ended] = [await world.watch({ start: '1', end: '2' }), await world.watch({ start: '3', end: '4' })]
    await world.settle(world.batch(['1', '2', '3', 'z'], 'a'))
    await world.synced(ended)
    expect(world.sum('watch_changes_recorded_total')).toBe(2)
    ended.watch.close()
    await world.pass(50_000)
    await world.settle(world.batch(['1', '2', '3', 'z'], 'b'))
    expect(await world.synced(kept)).toEqual(['put 1=a', 'put 1=b'])
    expect(world.sum('watch_changes_recorded_total')).toBe(3)
  })

  it('a write costs its leader one query per node, however many clients watch', async () => {
    world = await WatchFixture.start({ ranges: 1 })
    const watchers = [await world.watch()]
    for (let i = 0; i < 12; i++) watchers.push(await world.watch({}, await world.connect()))
    await world.pass(100)
    const before = world.sum('watch_queries_total')
    await world.put('1', 'a')
    await world.until(() => watchers.every(({ events }) => events.length === 1), 100)
    expect(world.sum('watch_queries_total') - before).toBeLessThanOrEqual(3)
  })

  it('a client watches many keys over one parked call', async () => {
    world = await WatchFixture.start({ nodes: 1 })
    const { router } = await world.connect()
    const keys = Array.from({ length: 200 }, (_, i) => `${i}`)
    const watches = keys.map((key) => router.watch({ prefixes: [PREFIX], start: key, end: `${key}\0`, values: true }))
    await world.settle(Promise.all(watches.map(({ started }) => started)), 500)
    await world.settle(world.batch(keys, 'v'))
    const pages = await world.settle(Promise.all(watches.map((watch) => watch.next())), 500)
    expect(pages.map((items) => items![0]!.events.map(({ key }) => key))).toEqual(keys.map((key) => [PREFIX + key]))
  })

  it('watched ranges stay quiescent, and a wide watch does not visit them', async () => {
    world = await WatchFixture.start({ ranges: 40 })
    const watcher = await world.watch()
    const busy = [1, world.rangeOf('1')]
    const idle = world.cluster.machines.flatMap(({ replicas }) =>
      replicas.filter((one) => !busy.includes(one.descriptor.rangeId)),
    )
    await world.until(() => idle.every(({ core }) => core.quiescent))
    await world.synced(watcher)
    const raises = idle.map(({ order }) => vi.spyOn(order, 'raiseMaxReadTimestamp'))
    for (let i = 1; i <= 20; i++) {
      await world.put('1', `${i}`)
      await world.until(() => watcher.events.length === i, 50)
    }
    expect(await world.cluster.clock.runUntil(() => idle.some(({ core }) => !core.quiescent), 12_000)).toBe(false)
    expect(raises.flatMap(({ mock }) => mock.calls)).toHaveLength(0)
  })

  it('closes a quiescent range without waking it', async () => {
    world = await WatchFixture.start()
    const watcher = await world.watch({ start: 'x', end: 'z' })
    const idle = world.cluster.machines.flatMap(({ replicas }) =>
      replicas.filter((one) => one.descriptor.rangeId === world.rangeOf('x')),
    )
    await world.until(() => idle.every(({ core }) => core.quiescent))
    const raises = idle.map(({ order }) => vi.spyOn(order, 'raiseMaxReadTimestamp'))
    const wakes = idle.map(({ core }) => vi.spyOn(core, 'wake'))
    await world.put('1', 'in another range')
    await world.synced(watcher)
    expect(raises.flatMap(({ mock }) => mock.calls)).not.toEqual([])
    expect(wakes.flatMap(({ mock }) => mock.calls)).toEqual([])
  })
})
