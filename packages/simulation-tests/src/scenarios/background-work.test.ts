import { Buffer } from 'node:buffer'
import { every } from '@cordillera/base'
import { keyspacePrefix, keyspaceSpan } from '@cordillera/ranges'
import type { StateStore } from '@cordillera/storage'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

const rangeId = 2
let cluster: SimulatedCluster
let states: StateStore[]

const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 20_000)
const stateOf = (machine: number) => states[machine]!
const nodeOf = (machine: number) => cluster.machines[machine]!.node!
const replicaOf = (machine: number) =>
  cluster.machines[machine]!.replicas.find(({ descriptor }) => descriptor.rangeId === rangeId)

/** The machines, by their part in a move. */
let leader: number
let stayer: number
let leaver: number
let joiner: number

const flushes = () => [leader, stayer, leaver, joiner].map((machine) => stateOf(machine).stats.flushes)

async function change(command: { rangeId: number; add: number; remove?: number }): Promise<void> {
  const { placement } = nodeOf(leader)
  const { operatorId } = await settle(placement.startOperator({ kind: 'change-replicas', ...command }))
  expect(await settle(placement.awaitOperator(operatorId, 15_000))).toMatchObject({ state: 'done' })
}

/** Starts to record the priorities of the machine's background steps. */
function prioritiesOn(machine: number): () => string[] {
  const run = vi.spyOn(stateOf(machine).background, 'run')
  return () => [...new Set(run.mock.calls.map(([priority]) => priority))]
}

let move: () => Promise<void>

beforeEach(async () => {
  const limits = { stateFlushMs: 600_000, stateFlushBytes: 1 << 20 }
  cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, nodes: 4, ranges: 1, limits })
  const { clock } = cluster
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  await settle(nodeOf(0).placement.setSettings({ placementEnabled: false }))
  await clock.run(5_000)
  const inRole = (role?: string) => [0, 1, 2, 3].filter((machine) => replicaOf(machine)?.core.role === role)
  leader = inRole('leader')[0]!
  ;[stayer, leaver] = inRole('follower') as [number, number]
  joiner = inRole(undefined)[0]!
  const [add, remove] = [nodeOf(joiner).identity.nodeId, nodeOf(leaver).identity.nodeId]
  move = () => change({ rangeId, add, remove })
  // The joiner needs unflushed entries of its own.
  if (cluster.machines[joiner]!.replicas.length === 0) await change({ rangeId: 1, add })
  states = cluster.machines.map(({ replicas }) => replicas[0]!.shared.stateStore)
  const { router } = nodeOf(leader)
  every(clock, 50, () => router.put(`${keyspacePrefix('default')}k`, Buffer.from('v'), clock.now() + 5_000, () => {}))
  await clock.run(1_000)
})

afterEach(() => expect(cluster.failures).toEqual([]))

it('looking up a range flushes no store', async () => {
  const before = flushes()
  await settle(nodeOf(joiner).operations.finder.require(rangeId))
  expect(flushes()).toEqual(before)
})

it('a move flushes only the sender and the leaver, which frees its span in the next rounds', async () => {
  const before = flushes()
  const { replicaId } = replicaOf(leaver)!
  const priorities = [leader, leaver, joiner].map(prioritiesOn)
  await move()
  expect(await cluster.clock.runUntil(() => replicaOf(leaver) === undefined, 1_500)).toBe(true)
  expect(await cluster.clock.runUntil(() => !stateOf(leaver).replicas.has(replicaId), 5_000)).toBe(true)
  expect(flushes().map((count, i) => count - before[i]!)).toEqual([1, 0, 1, 0])
  expect(priorities.map((used) => used())).toEqual([['normal'], ['normal'], ['normal']])
})

it('replacing the replica of a dead node has the priority of a repair', async () => {
  cluster.machines[leaver]!.crash('killed')
  await cluster.clock.run(5_000)
  const priorities = [leader, joiner].map(prioritiesOn)
  await move()
  expect(priorities.map((used) => used())).toEqual([['repair'], ['repair']])
})

it.each([true, false])('a scan from another node with isBackground: %s', async (isBackground) => {
  const used = prioritiesOn(leader)
  const plan = { ...keyspaceSpan('default'), at: 0, reverse: false, limit: 9, bytesMax: 999, values: true }
  const { entries } = await settle(nodeOf(joiner).router.scan({ isBackground, ...plan }, Number.POSITIVE_INFINITY))
  expect([entries.length, used()]).toEqual([1, isBackground ? ['normal'] : []])
})
