import { Buffer } from 'node:buffer'
import { beforeEach, describe, expect, it } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/** The gateway holds no replica of the range. */
let cluster: SimulatedCluster
let gateway: Machine
let range: { readonly rangeId: number; readonly start: string }

type Machine = SimulatedCluster['machines'][number]

const leader = (): Machine =>
  cluster.machines.find(({ replicas }) =>
    replicas.some(({ descriptor, core }) => descriptor.rangeId === range.rangeId && core.role === 'leader'),
  )!
const isReady = () => gateway.node!.isReady()
const until = async (condition: () => boolean, ms: number) =>
  expect(await cluster.clock.runUntil(condition, ms)).toBe(true)

async function write(): Promise<void> {
  const written = new Promise<void>((resolve, reject) => {
    const deadlineMs = cluster.clock.now() + 5_000
    const done = (error: Error | undefined) => (error ? reject(error) : resolve())
    gateway.node!.router.put(`${range.start}k`, Buffer.from('v'), deadlineMs, done)
  })
  await cluster.settle(written, 6_000)
}

beforeEach(async () => {
  cluster = new SimulatedCluster({ seed: 11, runTurns: eventLoopTurns, nodes: 4, ranges: 4 })
  cluster.startAll()
  await until(() => cluster.isReady(), 30_000)
  await cluster.clock.run(10_000)
  const pairs = cluster.machines.flatMap((machine) => {
    const { nodeId } = machine.node!.identity
    return [...machine.node!.router.descriptors()]
      .filter(({ rangeId, replicas }) => rangeId !== 1 && replicas.every((replica) => replica.nodeId !== nodeId))
      .map((descriptor) => ({ machine, descriptor }))
  })
  gateway = pairs[0]!.machine
  range = pairs[0]!.descriptor
})

describe('a node without a replica of a range', () => {
  it.each(['asked', 'not asked'])('is ready again after a failover (range %s before)', async (asked) => {
    if (asked === 'asked') await write()
    leader().crash('killed')
    await until(() => !isReady(), 5_000)
    // Readiness must return without any client traffic.
    await until(isReady, 20_000)
    await write()
    expect(cluster.failures).toEqual([])
  })

  it('stays ready and serves writes if it reaches the leader only through other nodes', async () => {
    const [here, there] = [gateway.address, leader().address]
    for (const [from, to] of [
      [here, there],
      [there, here],
    ] as const)
      cluster.network.block(from, to)
    await cluster.clock.run(5_000)
    expect(isReady()).toBe(true)
    await write()
    expect(cluster.failures).toEqual([])
  })
})

it('keeps a node ready for balancers, but not for restarts, while one range has no majority', async () => {
  const system = [...gateway.node!.router.descriptors()].find(({ rangeId }) => rangeId === 1)!
  const hosts = cluster.machines.filter((machine) => machine !== gateway)
  const hasSystem = (machine: Machine) => system.replicas.some(({ nodeId }) => nodeId === machine.node!.identity.nodeId)
  const lost = [hosts.find((machine) => !hasSystem(machine))!, hosts.find(hasSystem)!]
  for (const machine of lost) machine.crash('killed')
  await cluster.clock.run(15_000)
  expect(gateway.node!.whyUnready()).toBeUndefined()
  expect(gateway.node!.whyUnready(true)).toContain('no leader')
})
