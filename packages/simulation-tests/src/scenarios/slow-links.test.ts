import { Buffer } from 'node:buffer'
import type { Key } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import type { SimulatedClusterOptions } from '@cordillera/simulator'
import { describe, expect, it, vi } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { PREFIX } from '../workloads/requests.js'

/** The least bandwidth that `docs/limits.md` promises, in bytes per millisecond. */
const ONE_MBIT = 125
const TIMEOUT_MS = 60_000
/** These lie in different ranges. */
const [LOW, HIGH] = ['!', '\xf0']

type Gateway = Pick<CordilleraNode, 'router'>

async function start(limits: SimulatedClusterOptions['limits'] = {}, late = 0) {
  const events: string[] = []
  const onEvent = (text: string) => events.push(text)
  const world = await WatchFixture.start({
    late,
    segmentBytes: 4 << 20,
    limits: { stateFlushBytes: 1 << 20, ...limits },
    onEvent,
  })
  const { clock, network, machines, failures } = world.cluster
  const put = ({ router }: Gateway, key: Key, bytes: number) =>
    new Promise<void>((resolve, reject) => {
      const done = (error: unknown) => (error ? reject(error) : resolve())
      router.put(PREFIX + key, Buffer.alloc(bytes, 'v'), clock.now() + TIMEOUT_MS, done)
    })
  const settle = <T>(promise: Promise<T>) => world.settle(promise, TIMEOUT_MS)
  const terms = () => machines.map(({ replicas }) => replicas.map(({ core }) => core.term))
  /** Returns a check that no link was dropped, and that no election was held. */
  const expectCalm = () => {
    const [from, before] = [events.length, terms()]
    return () => {
      expect(events.slice(from).filter((text) => /link-down/.test(text))).toEqual([])
      expect([terms(), failures]).toEqual([before, []])
    }
  }
  const timeOf = async (promise: Promise<unknown>) => {
    const beganMs = clock.now()
    await settle(promise)
    return clock.now() - beganMs
  }
  return { world, clock, network, machines, events, put, settle, expectCalm, timeOf }
}

describe('a bulk load', () => {
  it.each([0, 125])('fills links with %i ms of delay once, and small writes pass it', async (delayMs) => {
    const { world, network, machines, put, settle, expectCalm, timeOf } = await start()
    for (const from of machines) for (const to of machines) network.slow(from.address, to.address, delayMs)
    // An old link would remember its short round trip, and take the delay for lost packets.
    for (const [i, { address }] of machines.entries()) network.reset(address, machines[(i + 1) % 3]!.address)
    await world.pass(10_000)
    const client = await world.connect()
    await settle(Promise.all([put(client, LOW, 1), put(client, HIGH, 1)]))
    for (const { address } of machines) network.narrowHost(address, ONE_MBIT)
    const check = expectCalm()
    const loaded = timeOf(Promise.all(Array.from({ length: 10 }, (_, i) => put(client, `${LOW}${i}`, 100_000))))
    const smallMs: number[] = []
    let isLoaded = false
    void loaded.finally(() => (isLoaded = true))
    const writeSmall = async () => {
      for (let i = 0; !isLoaded; i++) {
        const beganMs = world.cluster.clock.now()
        await put(machines[i % 3]!.node!, HIGH, 1)
        smallMs.push(world.cluster.clock.now() - beganMs)
      }
    }
    const written = writeSmall()
    // The leader receives the first request, and then sends everything twice.
    expect(await loaded).toBeLessThan((3.5 * 1_000_000) / ONE_MBIT)
    await settle(written)
    expect(Math.max(...smallMs)).toBeLessThan(3_000)
    expect(client.router.stats.retries).toBeLessThanOrEqual(2)
    check()
  })

  it('survives a sudden fall of the bandwidth, with a large window on its way', async () => {
    const { world, network, put, settle, expectCalm } = await start()
    const client = await world.connect()
    for (let i = 0; i < 2; i++) await settle(put(client, LOW, 1 << 20))
    network.narrowHost('client-1:1', ONE_MBIT)
    const check = expectCalm()
    const { retries } = client.router.stats
    await settle(put(client, LOW, 1 << 20))
    expect(client.router.stats.retries).toBe(retries)
    check()
  })

  it.each(['a follower', 'the client'])('is sent once if %s reaches the leader through a relay', async (who) => {
    const { world, network, machines, put, settle, expectCalm, timeOf } = await start()
    const client = await world.connect()
    const leader = world.leaderOf(LOW)
    const cutOff = who === 'the client' ? 'client-1:1' : machines.find((machine) => machine !== leader)!.address
    network.block(cutOff, leader.address)
    network.block(leader.address, cutOff)
    for (const { address } of machines) network.narrowHost(address, ONE_MBIT)
    await world.pass(10_000)
    await settle(put(client, LOW, 1))
    const metrics = leader.node!.metrics()
    expect(who === 'the client' ? metrics.clients_relayed : metrics.peer_links_relayed).toBe(1)
    const check = expectCalm()
    const { retries } = client.router.stats
    const tookMs = await timeOf(Promise.all(Array.from({ length: 10 }, (_, i) => put(client, `${LOW}${i}`, 100_000))))
    expect(tookMs).toBeLessThan((3.5 * 1_000_000) / ONE_MBIT)
    expect(client.router.stats.retries).toBe(retries)
    check()
  })

  it('does not hide a dead peer', async () => {
    const { world, clock, network, machines, events, put } = await start()
    const leader = world.leaderOf(LOW)
    const follower = machines.find((machine) => machine !== leader)!
    network.narrowHost(follower.address, ONE_MBIT)
    put(leader.node!, LOW, 1 << 20).catch(() => {})
    await world.pass(3_000)
    follower.crash('power-lost')
    const diedAtMs = clock.now()
    await world.until(() => events.some((text) => text.includes(`${leader.address} info link-down`)))
    expect(clock.now() - diedAtMs).toBeLessThanOrEqual(1_100)
  })
})

describe('a follower on a slow link', () => {
  it.each([
    ['the log', 1 << 20, {}],
    ['a snapshot', 3 << 20, { retainedEntriesMax: 1 }],
  ])('catches up from %s, and receives a large value only once', async (how, bytes, limits) => {
    const { world, network, machines, events, put, settle, timeOf } = await start(limits)
    const leader = world.leaderOf(LOW)
    const follower = machines.find((machine) => machine !== leader)!
    follower.crash('killed')
    await settle(put(leader.node!, LOW, bytes))
    for (let i = 0; i < 5; i++) await settle(put(leader.node!, `${LOW}${i}`, 1))
    await world.pass(5_000)
    network.narrowHost(follower.address, ONE_MBIT)
    const from = events.length
    const { commitIndex } = world.replicaOf(leader, LOW)!.core
    follower.start()
    const beganMs = world.cluster.clock.now()
    await world.until(() => (world.replicaOf(follower, LOW)?.state.appliedIndex ?? 0) >= commitIndex, TIMEOUT_MS)
    // A second copy would still be on its way, and hold up this write.
    machines.find((machine) => machine !== leader && machine !== follower)!.crash('killed')
    await timeOf(put(leader.node!, LOW, 1))
    expect(world.cluster.clock.now() - beganMs).toBeLessThan(2_000 + (1.2 * bytes) / ONE_MBIT)
    const installed = events
      .slice(from)
      .filter((text) => text.includes(`snapshot-installed {"rangeId":${world.rangeOf(LOW)},`))
    expect(installed).toHaveLength(how === 'a snapshot' ? 1 : 0)
  })
})

it('a new replica behind a slow link is reported as being copied', async () => {
  const { world, network, machines, put, settle } = await start({}, 1)
  await settle(put(world.node, LOW, 1 << 20))
  machines[3]!.start()
  await world.until(() => world.cluster.isWhole())
  network.narrowHost(machines[3]!.address, ONE_MBIT)
  const added = world.node.operations.replicaChanger.add(world.rangeOf(LOW), machines[3]!.node!.identity.nodeId, 3_000)
  await expect(settle(added)).rejects.toMatchObject({ details: { isCopying: true } })
})

it('a busy link does not excuse a snapshot whose sender is stuck', async () => {
  const { world, network, machines, events, settle } = await start({}, 1)
  const [leader, added] = [world.leaderOf(LOW), machines[3]!]
  added.start()
  await world.until(() => world.cluster.isWhole())
  const rangeId = world.rangeOf(LOW)
  const { nodeId } = added.node!.identity
  const { stateStore, links } = world.replicaOf(leader, LOW)!.shared
  vi.spyOn(stateStore.snapshots, 'open').mockReturnValueOnce(new Promise(() => {}))
  network.narrowHost(added.address, ONE_MBIT)
  // This fills the link for a minute.
  links.sendSnapshot(nodeId, { kind: 'snapshot-chunk', streamId: 1_000, chunk: Buffer.alloc(60_000 * ONE_MBIT) })
  const error = await settle(world.node.operations.replicaChanger.add(rangeId, nodeId, 3_000).catch((error) => error))
  expect([error.code, error.details?.isCopying]).toEqual(['UNAVAILABLE', undefined])
  await world.pass(20_000)
  expect(events.filter((text) => /snapshot-sent.*"failed"/.test(text))).toHaveLength(1)
})

it('a leader ends a transaction whose keys take many seconds to resolve', async () => {
  const { world, clock, network, machines, settle } = await start()
  for (const { address } of machines) network.narrowHost(address, ONE_MBIT)
  const keys = [LOW, ...Array.from({ length: 120 }, (_, i) => `${HIGH}${i}`.padEnd(4_000))]
  const mutations = keys.map((key) => ({ kind: 'delete', key: PREFIX + key }) as const)
  await settle(world.node.router.transactions.write(mutations, clock.now() + 30_000))
  const leader = world.replicaOf(world.leaderOf(LOW), LOW)!
  await world.until(() => leader.state.metadata.transactions.isEmpty, TIMEOUT_MS)
})

describe('a client on a slow link', () => {
  it('gets a large existing value once when its watch begins', async () => {
    const { world, network, put, settle } = await start()
    const client = await world.connect()
    await settle(put(world.node, LOW, 1_000_000))
    network.narrowHost('client-1:1', ONE_MBIT)
    const watcher = await world.watch({ initial: true }, client)
    await world.until(() => watcher.events.length > 0, (1.2 * 1_000_000) / ONE_MBIT)
  })

  it('commits a batch whose intents take longer than any timeout, at the first try', async () => {
    const { world, clock, network, put, settle, expectCalm, timeOf } = await start()
    const client = await world.connect()
    await settle(Promise.all([put(client, LOW, 1), put(client, HIGH, 1)]))
    network.narrowHost('client-1:1', ONE_MBIT / 4)
    const check = expectCalm()
    const mutations = [
      { kind: 'put', key: PREFIX + LOW, value: Buffer.alloc(1) },
      { kind: 'put', key: PREFIX + HIGH, value: Buffer.alloc(250_000) },
    ] as const
    const tookMs = await timeOf(client.router.transactions.write(mutations, clock.now() + 60_000))
    expect(tookMs).toBeLessThan((1.2 * 250_000) / (ONE_MBIT / 4))
    check()
  })

  it('gets a large value once, by a get, a stale get and a watch', async () => {
    const { world, clock, network, put, settle, expectCalm, timeOf } = await start()
    const client = await world.connect()
    const watcher = await world.watch({}, client)
    network.narrowHost('client-1:1', ONE_MBIT)
    const check = expectCalm()
    // The watch fetches this in two slices.
    await settle(put(world.node, LOW, 2_200_000))
    await world.until(() => watcher.events.length > 0, (1.2 * 2_200_000) / ONE_MBIT)
    watcher.watch.close()
    const bytes = 300_000
    const onceMs = (1.2 * bytes) / ONE_MBIT
    await settle(put(world.node, LOW, bytes))
    await world.pass(onceMs)
    for (const staleMs of [undefined, 1_000]) {
      const read = new Promise((resolve) => {
        const done = (_: unknown, found?: { value: Uint8Array }) => resolve(found?.value.length)
        if (staleMs === undefined) client.router.get(PREFIX + LOW, clock.now() + TIMEOUT_MS, done)
        else client.router.getStale(PREFIX + LOW, staleMs, clock.now() + TIMEOUT_MS, done)
      })
      expect(await timeOf(read)).toBeLessThan(onceMs)
      expect(await read).toBe(bytes)
    }
    expect(client.router.stats.readRequests).toBeLessThanOrEqual(3)
    check()
  })
})
