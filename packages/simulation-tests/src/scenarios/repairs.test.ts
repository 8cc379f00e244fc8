import { Buffer } from 'node:buffer'
import { SeededRandom, silentLogger } from '@cordillera/base'
import { findUnfinishedRepair, markStateRepair, readRepairReports, repairLogs, repairState } from '@cordillera/node'
import { keyspacePrefix, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { ProcessClock, type SimulatedNode, VirtualCluster } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/** The first node of a cluster is damaged while it is down, and the operator accepts the loss. */
const USER_RANGE_ID = 2
const LOG = { log: { segmentBytes: 32 << 10 } }
const keyOf = (n: number) => `${keyspacePrefix('default')}key ${n}`

class Fixture {
  readonly cluster = new VirtualCluster({ seed: 3, runTurns: eventLoopTurns, nodes: 1, late: 2, ranges: 1 })
  readonly first = this.cluster.machines[0]!
  puts = 0

  async until(condition: () => boolean, ms = 60_000): Promise<void> {
    expect(await this.cluster.clock.runUntil(condition, ms)).toBe(true)
  }

  /** Returns the error if the node refuses to start. */
  async start(machine = this.first): Promise<unknown> {
    machine.start()
    await this.until(() => machine.status.kind !== 'starting')
    return machine.status.kind === 'failed' ? machine.status.error : undefined
  }

  async put(count: number, bytes = 0): Promise<void> {
    for (let i = 0; i < count; i++, this.puts++) {
      const value = Buffer.from(`<put ${this.puts}>`.padEnd(bytes))
      const written = new Promise<void>((resolve, reject) => {
        const deadlineMs = this.cluster.clock.now() + 20_000
        this.first.node!.router.put(keyOf(this.puts), value, deadlineMs, (error) => (error ? reject(error) : resolve()))
      })
      await this.cluster.settle(written, 30_000)
    }
  }

  async countKeys(): Promise<number> {
    const span = { start: keyspacePrefix('default'), end: `${keyspacePrefix('default')}z` }
    const plan = { ...span, reverse: false, limit: 1_000, bytesMax: 1 << 20, values: false, at: 0 }
    const scanned = this.first.node!.router.scan(plan, this.cluster.clock.now() + 20_000)
    return (await this.cluster.settle(scanned, 30_000)).entries.length
  }

  /** Adds the second node to the range. As a learner, it is killed before it has a copy. */
  async growUntil(rangeId: number, type: 'learner' | 'voter'): Promise<void> {
    const second = this.cluster.machines[1]!
    await this.start(second)
    const { nodeId } = second.node!.identity
    const hasRole = (machine: SimulatedNode) =>
      machine.descriptors.some(
        (one) => one.rangeId === rangeId && one.replicas.some((it) => it.nodeId === nodeId && it.type === type),
      )
    this.first.node!.operations.replicaChanger.add(rangeId, nodeId, 60_000).catch(() => {})
    await this.until(() => hasRole(this.first))
    if (type === 'voter') return this.until(() => hasRole(second))
    const { state } = this.first.replicas.find(({ descriptor }) => descriptor.rangeId === rangeId)!
    const { appliedIndex } = state
    await this.until(() => state.flushedIndex >= appliedIndex)
    expect(hasRole(second)).toBe(false)
    second.crash('killed')
  }

  flip(text: string): void {
    const { logDisk } = this.first
    const name = logDisk.names().findLast((one) => logDisk.contents(one).includes(text))!
    logDisk.flipBit(name, logDisk.contents(name).lastIndexOf(text), 0)
  }

  /** Starts a repair in a process of its own. */
  beginRepair(part: 'log' | 'state') {
    const { identityDisk, logDisk, engine } = this.first
    const clock = new ProcessClock(this.first.clock)
    const platform = { identityDisk, logDisk, clock, logger: silentLogger }
    const done: Promise<unknown> =
      part === 'log'
        ? repairLogs(engine, LOG, platform)
        : markStateRepair(logDisk).then(() => repairState(engine, LOG, platform))
    return { clock, done }
  }

  async repair(part: 'log' | 'state'): Promise<void> {
    await this.cluster.settle(this.beginRepair(part).done, 60_000)
    this.first.engine = this.first.engine.kill()
  }

  /** Follows the advice of `doctor` for ranges without a majority. */
  async recover(rangeId: number): Promise<void> {
    const { cluster } = this
    await cluster.clock.run(10_000)
    const { placement } = this.first.node!
    const { operatorId } = await cluster.settle(placement.recoverRange(rangeId, true), 60_000)
    if (rangeId === SYSTEM_RANGE_ID) return
    expect(await cluster.settle(placement.awaitOperator(operatorId, 60_000), 70_000)).toMatchObject({ state: 'done' })
  }

  /** The ranges that have an open replica on the first node. */
  get openRanges(): number[] {
    return this.first.descriptors.map(({ rangeId }) => rangeId).sort()
  }
}

async function started(): Promise<Fixture> {
  const fixture = new Fixture()
  await fixture.start()
  await fixture.until(() => fixture.cluster.isReady())
  return fixture
}

test.each(['a kill', 'a power failure'])('a repair of the log that %s interrupts ends as a whole one', async (how) => {
  const fixture = await started()
  const { cluster, first } = fixture
  await fixture.put(40, 4_000)
  first.crash('killed')
  fixture.flip('<put 35>')
  // The log of an intact system range would keep the oldest segment anyway.
  fixture.flip('oracle')
  expect(await fixture.start()).toMatchObject({ code: 'LOG_DAMAGED' })
  const image = first.image()
  const random = new SeededRandom(1)
  const changes = () => {
    const { write, sync, rename, syncDirectory } = first.logDisk.counts
    return write + sync + rename + syncDirectory
  }
  const reports = []
  for (let step = 1, isDone = false; !isDone; step += 2) {
    first.crash('killed')
    first.identityDisk = image.identity.clone(first.clock)
    first.logDisk = image.log.clone(first.clock)
    first.engine = image.engine.clone()
    const { clock, done } = fixture.beginRepair('log')
    void done.then(() => {
      isDone = true
    })
    await fixture.until(() => isDone || changes() >= step)
    clock.kill()
    for (const disk of [first.identityDisk, first.logDisk]) disk.crash({ keep: how === 'a kill' ? 'all' : random })
    first.engine = first.engine.kill()
    const isUnfinished = (await cluster.settle(findUnfinishedRepair(first.logDisk), 1_000)) !== undefined
    if (isUnfinished || (await fixture.start()) !== undefined) await fixture.repair('log')
    expect(await fixture.start()).toBeUndefined()
    expect([step, await fixture.countKeys()]).toEqual([step, 35])
    reports.push((await cluster.settle(readRepairReports(first.logDisk), 1_000)).log)
  }
  expect(reports.length).toBeGreaterThan(10)
  expect(reports.at(-1)).toMatchObject({ replicaIds: [1, 2], droppedEntries: 5 })
  for (const report of reports) expect(report).toEqual(reports.at(-1))
})

test('a start that is refused adds no batch to the log', async () => {
  const fixture = await started()
  const { first } = fixture
  await fixture.put(5)
  first.crash('killed')
  fixture.flip('<put 2>')
  const count = () => first.logDisk.names().flatMap((name) => first.logDisk.contents(name).toString().match(/CBAT/g))
  const before = count()
  expect(await fixture.start()).toMatchObject({ code: 'LOG_DAMAGED' })
  expect(count()).toEqual(before)
})

test('a damaged log is not repaired alone if its peer was promoted after the last flush', async () => {
  const fixture = await started()
  await fixture.growUntil(USER_RANGE_ID, 'voter')
  await fixture.put(5)
  fixture.first.crash('killed')
  fixture.flip('<put 2>')
  expect(await fixture.start()).toBeUndefined()
  expect(fixture.openRanges).toEqual([SYSTEM_RANGE_ID])
  await fixture.recover(USER_RANGE_ID)
  await fixture.put(1)
  expect(await fixture.countKeys()).toBe(6)
})

test('a damaged log whose learner has no copy keeps the writes before the damage', async () => {
  const fixture = await started()
  await fixture.put(1)
  await fixture.growUntil(USER_RANGE_ID, 'learner')
  await fixture.put(5)
  fixture.first.crash('killed')
  fixture.flip('<put 4>')
  expect(await fixture.start()).toBeUndefined()
  expect(fixture.openRanges).toEqual([SYSTEM_RANGE_ID])
  await fixture.recover(USER_RANGE_ID)
  expect(await fixture.countKeys()).toBe(4)
})

test.each([
  ['log', SYSTEM_RANGE_ID, 'voter'],
  ['log', SYSTEM_RANGE_ID, 'learner'],
  ['state', SYSTEM_RANGE_ID, 'learner'],
  ['state', USER_RANGE_ID, 'learner'],
  ['state', USER_RANGE_ID, 'voter'],
] as const)('a repair of the %s leaves range %i with a new %s to a recovery', async (part, rangeId, type) => {
  const fixture = await started()
  const { first } = fixture
  await fixture.put(3)
  await fixture.growUntil(rangeId, type)
  first.crash('killed')
  // The peer must not remember how long the log was.
  fixture.cluster.machines[1]!.crash('killed')
  if (part === 'state') first.engine = first.engine.withoutBatch(2)!
  else for (const name of first.logDisk.names()) first.logDisk.truncateFile(name, 0)
  expect(await fixture.start()).toMatchObject({ code: part === 'log' ? 'LOG_DAMAGED' : 'STATE_DAMAGED' })
  await fixture.repair(part)
  expect(await fixture.start()).toBeUndefined()
  expect(fixture.openRanges).toEqual([SYSTEM_RANGE_ID + USER_RANGE_ID - rangeId])
  await fixture.start(fixture.cluster.machines[1])
  await fixture.recover(rangeId)
  await fixture.put(1)
  expect(await fixture.countKeys()).toBe(4)
})

test('a repair of the state finds a peer in the log that the list of replicas lacks', async () => {
  const fixture = await started()
  const { first } = fixture
  await fixture.cluster.clock.run(2_000)
  const list = first.identityDisk.contents('replicas')
  await fixture.growUntil(USER_RANGE_ID, 'voter')
  first.rotState(fixture.cluster.fork(), 'lost')
  first.identityDisk.place('replicas', list)
  await fixture.repair('state')
  expect(await fixture.start()).toBeUndefined()
  expect(fixture.openRanges).toEqual([SYSTEM_RANGE_ID])
})

test('a member that has lost its state, its list of replicas and a part of its log is not repaired', async () => {
  const fixture = await started()
  await fixture.growUntil(USER_RANGE_ID, 'voter')
  await fixture.put(3)
  await fixture.cluster.clock.run(10_000)
  fixture.first.rotState(fixture.cluster.fork(), 'lost')
  fixture.flip('<put 1>')
  fixture.first.identityDisk.truncateFile('replicas', 0)
  await expect(fixture.repair('state')).rejects.toThrow(/cannot tell which of its replicas have peers/)
})
