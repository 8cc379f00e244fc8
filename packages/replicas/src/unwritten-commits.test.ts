import type { Descriptor } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import type { Replica } from './replica.js'
import { keyIn, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

/** Node 1 leads a system range and one other. Nothing is flushed, so a restart has only the log. */
class CommitFixture {
  #written = 0

  static async open(nodes: number, which: 'system' | 'user' = 'user'): Promise<CommitFixture> {
    const stores = await TestStoreCluster.open(nodes, 1)
    await stores.untilLedBy(1)
    await stores.pass(100)
    return new CommitFixture(stores, stores.descriptors[which === 'system' ? 0 : 1]!)
  }

  private constructor(
    readonly stores: TestStoreCluster,
    readonly range: Descriptor,
  ) {}

  on(nodeId: number): Replica {
    return this.stores.stores.get(nodeId)!.replicas.replica(this.range.rangeId)!
  }

  /** Each put is acknowledged before the next begins, so each has an entry of its own. */
  async put(count: number): Promise<void> {
    for (let i = 0; i < count; i++) {
      const write = writeOf(this.on(1).descriptor, keyIn(this.range, `${this.#written++}`), 'v')
      expect(await this.stores.execute(write)).toMatchObject({ kind: 'written' })
    }
  }

  /** How many of the acknowledged puts the node has applied. */
  appliedOn(nodeId: number): number {
    const keys = Array.from({ length: this.#written }, (_, i) => keyIn(this.range, `${i}`))
    return keys.filter((key) => this.on(nodeId).get(key) !== undefined).length
  }

  /** Restarts a node while all others are cut off, and lets it replay its log. */
  async restartAlone(nodeId: number): Promise<void> {
    for (const other of this.stores.stores.keys()) this.stores.isolate(other)
    await this.stores.restart(nodeId)
    await this.stores.pass(100)
  }

  get logRecords(): number {
    return [...this.stores.stores.values()].reduce((sum, { log }) => sum + log.stats.records, 0)
  }
}

describe('the stored commit index', () => {
  it('adds few log records to the three that a put needs', async () => {
    const world = await CommitFixture.open(3)
    const before = world.logRecords
    await world.put(200)
    await world.stores.pass(10)
    expect(world.logRecords - before).toBe(3 * (200 + 4))
  })

  it('lets a restart replay all but the last puts, which follow once there is a leader', async () => {
    const world = await CommitFixture.open(3)
    await world.put(100)
    await world.restartAlone(1)
    expect(world.appliedOn(1)).toBe(65)
    await world.stores.restart(2)
    await world.stores.until(() => world.on(1).isReadyLeader || world.on(2).isReadyLeader, 'a leader')
    await world.stores.pass(1_000)
    expect([world.appliedOn(1), world.appliedOn(2)]).toEqual([100, 100])
  })

  it('does not keep a sole voter from replaying every put before it serves', async () => {
    const world = await CommitFixture.open(1)
    await world.put(30)
    await world.stores.restart(1)
    expect(world.on(1).log.hardState.commitIndex).toBe(1)
    await world.stores.until(() => world.on(1).isReadyLeader, 'a leader')
    expect(world.appliedOn(1)).toBe(30)
  })

  it('covers a split once a later entry is written', async () => {
    const world = await CommitFixture.open(3)
    await world.put(5)
    const { epoch } = world.range
    world.on(1).proposeAdmin({ kind: 'split', epoch, key: 'm', rangeId: 50, replicaIds: [101, 102, 103] }, () => {})
    await world.stores.until(() => world.on(1).descriptor.end === 'm', 'the split')
    await world.put(5)
    await world.restartAlone(2)
    expect([world.on(2).descriptor.end, world.appliedOn(2)]).toEqual(['m', 5])
  })

  it('covers all but the last entry of the system range', async () => {
    const world = await CommitFixture.open(3, 'system')
    await world.put(30)
    await world.restartAlone(1)
    expect(world.appliedOn(1)).toBe(29)
  })
})

describe('a restarted survivor', () => {
  it('keeps the acknowledged puts whose commit it never stored', async () => {
    const world = await CommitFixture.open(3)
    await world.put(30)
    await world.restartAlone(1)
    expect(world.appliedOn(1)).toBe(0)
    const { rangeId, start, end, epoch } = world.range
    const { state, replicaId } = world.on(1)
    const names = { rangeId, survivor: replicaId, nodeId: 1, successor: 900 }
    const recovery = { ...names, start, end, from: epoch.version, version: 2 ** 20 }
    const { lifecycle } = world.stores.stores.get(1)!.replicas
    expect(await world.stores.clock.run(lifecycle.recover(state, recovery))).toBe(true)
    await world.stores.until(() => world.on(1).isReadyLeader, 'a leader')
    expect(world.appliedOn(1)).toBe(30)
  })

  // A recovery waits until the survivor has applied what any other replica knows to be committed.
  it('learns the commit index from another survivor, without a leader', async () => {
    const world = await CommitFixture.open(5)
    await world.put(20)
    await world.stores.pass(1_000)
    world.stores.isolate(2)
    await world.put(10)
    await world.restartAlone(1)
    expect([world.appliedOn(1), world.appliedOn(2)]).toEqual([0, 20])
    world.stores.rejoin(2)
    await world.stores.until(() => world.appliedOn(1) === 20, 'the commit index of node 2')
    expect(world.stores.leaderOf(world.range.rangeId)).toBeUndefined()
    expect(world.on(1).log.lastIndex - world.on(2).log.lastIndex).toBe(10)
  })
})
