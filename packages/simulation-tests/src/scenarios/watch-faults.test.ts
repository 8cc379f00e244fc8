import { Buffer } from 'node:buffer'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { PREFIX } from '../workloads/requests.js'

// With two ranges, keys that begin with a digit are in the first, and `x` to `z` in the second.
let world: WatchFixture
afterEach(() => expect(world.cluster.failures).toEqual([]))

describe.each([
  ['narrow', {}],
  ['wide', { narrowWatchRangesMax: 0 }],
])('a %s watch under faults', { timeout: 60_000 }, (_, limits) => {
  it('yields every write once while its ranges split and merge', async () => {
    world = await WatchFixture.start({ limits })
    const watcher = await world.watch()
    const since = watcher.watch.version
    const versions: number[] = []
    let isWriting = true
    const writers = [['1'], ['7'], ['z'], ['8', 'y']].map(async (keys, i) => {
      while (isWriting) {
        versions.push(await world.batch(keys, 'v', world.cluster.nodes()[i % 3]))
        await new Promise<void>((resolve) => world.cluster.clock.after(5, resolve))
      }
    })
    const rangeId = world.rangeOf('1')
    await world.operate({ kind: 'split', rangeId, key: `${PREFIX}5` })
    await world.pass(300)
    await world.operate({ kind: 'merge', rangeId })
    isWriting = false
    await world.settle(Promise.all(writers))
    const events = await world.synced(watcher)
    expect(watcher.items.flatMap((item) => (item.events.length > 0 ? item.version : []))).toEqual(versions.sort())
    expect(await world.synced(await world.watch({ since }, world.cluster.nodes()[1]))).toEqual(events)
  })

  it('waits for the intents of a dead coordinator, and reads no other change twice', async () => {
    world = await WatchFixture.start({ limits })
    const [all, other] = [await world.watch({ progressMs: 500 }), await world.watch({ end: '5' })]
    const client = await world.connect()
    const mutations = ['7', 'z'].map((key) => ({ kind: 'put', key: PREFIX + key, value: Buffer.from('t') }) as const)
    client.router.transactions.write(mutations, world.deadlineMs).catch(() => {})
    const { transactions } = world.replicaOf(world.leaderOf('7'), '7')!.state.metadata
    await world.until(() => [...transactions.records()].some(({ state }) => state === 'committed'))
    client.router.close()
    for (let i = 0; i < 20; i++) await world.put('1', `${i}`)
    await world.until(() => other.events.length === 20, 100)
    expect(all.events).toEqual([])
    await world.until(() => all.events.length > 0, 5_000)
    expect(await world.synced(all)).toEqual(['put 7=t', 'put z=t', ...other.events])
    expect(all.items.map(({ heldBy }) => heldBy)).toContainEqual({ rangeId: world.rangeOf('z'), reason: 'transaction' })
    expect(world.sum('watch_changes_received_total')).toBe(42)
  })

  it('does not pass a write whose timestamp is still on its way to the leader', async () => {
    world = await WatchFixture.start({ nodes: 1, limits })
    const watcher = await world.watch()
    const { throttle, timestamps } = world.replicaOf(world.leaderOf('1'), '1')!.shared
    let arrive: (() => void) | undefined
    vi.spyOn(timestamps as Required<typeof timestamps>, 'tryIssue').mockReturnValue(0)
    vi.spyOn(throttle, 'requestForWrites').mockImplementationOnce((writes) => {
      world.node.snapshots.open(0, world.deadlineMs, (_, at) => {
        const claim = writes.claim()!
        arrive = () => claim.grant(at)
      })
      return true
    })
    const written = world.batch(['1'], 'a')
    await world.until(() => arrive !== undefined)
    expect(await world.synced(watcher)).toEqual([])
    arrive!()
    await world.settle(written)
    expect(await world.synced(watcher)).toEqual(['put 1=a'])
  })

  it('does not pass a write that waits for the disk', async () => {
    world = await WatchFixture.start({ nodes: 1, limits })
    const watcher = await world.watch()
    const machine = world.leaderOf('1')
    machine.stallSyncs()
    void world.batch(['1'], 'a')
    await world.until(() => world.replicaOf(machine, '1')!.proposals.size === 1)
    world.cluster.clock.after(50, () => machine.releaseSyncs())
    expect(await world.synced(watcher)).toEqual(['put 1=a'])
  })

  it('is not misled by a deposed leader, even after its peer has restarted', async () => {
    world = await WatchFixture.start({ ranges: 1, limits })
    const deposed = world.leaderOf('1')
    const [peer, third] = world.cluster.machines.filter((machine) => machine !== deposed)
    const watcher = await world.watch({}, deposed.node)
    const remote = await world.watch({}, third!.node)
    await world.synced(watcher)
    // The replica neither hears Raft messages nor notices time, so it keeps its old term.
    const { core } = world.replicaOf(deposed, '1')!
    Object.assign(core, { step: () => {}, tick: () => {} })
    peer!.crash('killed')
    peer!.start()
    const successor = () => [peer!, third!].find((machine) => world.replicaOf(machine, '1')?.isReadyLeader)
    await world.until(() => successor() !== undefined && world.cluster.isWhole())
    await world.put('1', 'a', {}, successor()!.node)
    expect(await world.synced(watcher)).toEqual(['put 1=a'])
    expect(await world.synced(remote)).toEqual(['put 1=a'])
    expect(core.role).toBe('leader')
  })

  it('names an idle range that has lost its quorum', async () => {
    world = await WatchFixture.start({ limits })
    const [leader, rangeId] = [world.leaderOf('z'), world.rangeOf('z')]
    const watcher = await world.watch({ progressMs: 500 })
    await world.pass(3_000)
    await world.synced(watcher)
    for (const machine of world.cluster.machines) {
      if (machine !== leader) world.replicaOf(machine, 'z')!.onFailed(new Error('a defect'))
    }
    await world.put('1', 'a')
    await world.until(() => watcher.items.at(-1)?.heldBy !== undefined, 5_000)
    expect([watcher.events, watcher.items.at(-1)!.heldBy]).toEqual([[], { rangeId, reason: 'unavailable' }])
    expect(world.cluster.failures.splice(0)).toEqual(Array(2).fill(expect.stringContaining('a defect')))
  })
})

describe('a watch under faults', { timeout: 60_000 }, () => {
  it('gets the history from other replicas when a new one leads', async () => {
    world = await WatchFixture.start({ ranges: 1, nodes: 4 })
    const since = (await world.watch()).watch.version
    await world.put('1', 'old')
    const rangeId = world.rangeOf('1')
    const spare = world.cluster.machines.find((machine) => world.replicaOf(machine, '1') === undefined)!.node!
    const { nodeId } = spare.identity
    const remove = world.leaderOf('1').node!.identity.nodeId
    await world.operate({ kind: 'change-replicas', rangeId, add: nodeId, remove })
    await world.settle(spare.operations.replicaChanger.transfer(rangeId, nodeId, 10_000))
    expect(spare.metrics().watch_history_bytes).toBe(0)
    await world.put('1', 'new')
    expect(await world.synced(await world.watch({ since, end: '2' }, spare))).toEqual(['put 1=old', 'put 1=new'])
  })

  it('gets the history from former nodes when the only copy moves away and back', async () => {
    world = await WatchFixture.start({ ranges: 1 })
    const rangeId = world.rangeOf('1')
    const [home, ...others] = world.cluster.nodes().map(({ identity }) => identity.nodeId)
    const holders = () => world.cluster.machines.filter((machine) => world.replicaOf(machine, '1') !== undefined)
    const changes = world.node.operations.replicaChanger
    const idOn = (node: number) =>
      world.replicaOf(world.leaderOf('1'), '1')!.descriptor.replicas.find(({ nodeId }) => nodeId === node)!.replicaId
    for (const node of others) await world.settle(changes.remove(rangeId, idOn(node), 1, 20_000))
    await world.until(() => holders().length === 1)
    const [quiet, busy] = [await world.watch({ start: 'q' }), await world.watch({ end: '2' })]
    const since = busy.watch.version
    busy.watch.close()
    for (const [from, to] of [
      [home!, others[0]!],
      [others[0]!, home!],
    ] as const) {
      await world.put('1', `on ${from}`)
      await world.settle(changes.replace(rangeId, idOn(from), to, 20_000))
      await world.until(() => holders().length === 1)
    }
    await world.put('q', 'new')
    expect(await world.synced(quiet)).toEqual(['put q=new'])
    const resumed = await world.watch({ since, end: '2' }, world.cluster.nodes()[2])
    expect(await world.synced(resumed)).toEqual([`put 1=on ${home}`, `put 1=on ${others[0]}`])
  })

  it('waits no longer for a disconnected coordinator if its batch is large', async () => {
    world = await WatchFixture.start({ nodes: 1, ranges: 1, segmentBytes: 32 << 20 })
    const watcher = await world.watch()
    const client = await world.connect()
    const value = Buffer.alloc(1 << 19)
    const mutations = Array.from({ length: 48 }, (_, i) => ({ kind: 'put', key: `${PREFIX}k${i}`, value }) as const)
    client.router.transactions.write(mutations, world.deadlineMs).catch(() => {})
    await world.until(() => world.replicaOf(world.leaderOf('1'), '1')!.state.metadata.transactions.bytes > 6 << 20)
    client.router.close()
    await world.settle(client.close())
    await world.put('1', 'a')
    // The leader waits 3 s, with up to one round before and after. The watch then needs a round of
    // its own. A connected coordinator would get over 9 s.
    await world.until(() => watcher.events.length > 0, 3_000 + 2 * 1_000 + 500)
    expect(watcher.events).toEqual(['put 1=a'])
  })

  it('starts over with initial if its version is in the future', async () => {
    world = await WatchFixture.start({ nodes: 1 })
    const since = (await world.put('1', 'a')) + 60_000_000
    for (const gateway of [world.node, await world.connect()]) {
      const watcher = await world.watch({ since, initial: true }, gateway)
      expect(await world.synced(watcher)).toEqual(['put 1=a'])
      expect(watcher.items[0]).toMatchObject({ reset: true })
      await expect(world.open({ since }, gateway)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
    }
  })

  it('pieces the history together after every replica has needed a snapshot', async () => {
    world = await WatchFixture.start({ ranges: 1, limits: { retainedEntriesMax: 2, stateFlushMs: 300 } })
    const since = (await world.watch()).watch.version
    await world.pass(1_000)
    for (const machine of world.cluster.machines) {
      machine.crash('killed')
      for (let i = 0; i < 10; i++) await world.put('1', `${i}`)
      await world.pass(2_000)
      machine.start()
      await world.until(() => world.cluster.isReady())
      await world.put('2', 'back')
      await world.pass(2_000)
      expect(machine.node!.metrics().watch_changes_recorded_total).toBeLessThan(10)
    }
    expect(await world.synced(await world.watch({ since }))).toHaveLength(33)
  })

  it('finds changes within eleven seconds if their notices are lost', async () => {
    world = await WatchFixture.start({ nodes: 1 })
    const watcher = await world.watch()
    await world.pass(1_500)
    Object.assign(world.replicaOf(world.leaderOf('1'), '1')!.shared, { onRecorded: undefined })
    await world.put('1', 'a')
    await world.pass(100)
    expect(watcher.events).toEqual([])
    await world.until(() => watcher.events.length === 1, 11_000)
  })

  it('asks at once when a node that may owe it a notification dies', async () => {
    world = await WatchFixture.start({ ranges: 1 })
    const leader = world.leaderOf('1')
    const watcher = await world.watch({}, leader.node)
    await world.pass(1_500)
    for (const machine of world.cluster.machines) {
      Object.assign(world.replicaOf(machine, '1')!.shared, { onRecorded: undefined })
    }
    await world.put('1', 'a', {}, leader.node)
    await world.pass(100)
    expect(watcher.events).toEqual([])
    world.cluster.machines.find((machine) => machine !== leader)!.crash('killed')
    await world.until(() => watcher.events.length === 1, 500)
  })

  it('of a client moves on from a frozen node, and waits through a full outage', async () => {
    world = await WatchFixture.start()
    const { machines } = world.cluster
    const client = await world.connect()
    const watcher = await world.watch({}, client)
    const frozen = machines.find(({ node }) => node!.metrics().watch_clients === 1)!
    frozen.pause()
    await world.put('1', 'a', {}, machines.find((machine) => machine !== frozen)!.node)
    await world.until(() => watcher.events.length === 1, 10_000)
    frozen.resume()

    const impatient = await world.watch({ stallMs: 2_000 }, client)
    for (const machine of machines) machine.crash('killed')
    await world.pass(5_000)
    expect(impatient.error).toMatchObject({ code: 'UNAVAILABLE', details: { version: impatient.watch.version } })
    for (const machine of machines) machine.start()
    await world.until(() => world.cluster.isReady())
    await world.put('z', 'b')
    expect(await world.synced(watcher)).toEqual(['put 1=a', 'put z=b'])
  })

  it('ends when its range is recovered without a majority', async () => {
    world = await WatchFixture.start({ nodes: 1 })
    const watcher = await world.watch()
    const replica = world.replicaOf(world.leaderOf('1'), '1')!
    await world.settle(new Promise((resolve) => replica.proposeAdmin({ kind: 'recover', version: 2 ** 20 }, resolve)))
    await expect(world.synced(watcher)).rejects.toMatchObject({ code: 'COMPACTED' })
  })
})
