import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { put } from '../workloads/requests.js'

/** An admin command must not say "no" when the truth is that nobody answered. */

async function started(nodes: number, ranges: number) {
  const cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, nodes, ranges })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 60_000)
  await settle(cluster.nodes()[0]!.placement.setSettings({ placementEnabled: false }))
  await cluster.clock.run(5_000)
  const machineOf = (nodeId: number) => cluster.machines.find(({ node }) => node?.identity.nodeId === nodeId)!
  const listed = (await settle(cluster.nodes()[0]!.ranges({}))).ranges
  const codeOf = (promise: Promise<unknown>) =>
    settle(
      promise.then(
        () => 'ok',
        (error) => error.code,
      ),
    )
  return { cluster, settle, machineOf, listed, codeOf }
}

test('a split in half waits for a new leader, and refuses only a range that is empty', async () => {
  const { cluster, settle, machineOf, listed, codeOf } = await started(3, 6)
  const driver = listed.find(({ rangeId }) => rangeId === 1)!.leader!
  const { rangeId, leader } = listed.find((range) => range.rangeId > 2 && range.leader !== driver)!
  const gateway = machineOf(driver).node!
  const split = () => gateway.placement.startOperator({ kind: 'split', rangeId })
  expect(await codeOf(split())).toBe('CONFLICT')

  const { start } = gateway.router.descriptorOf(rangeId)!
  for (const suffix of ['!a', '!b', '!c'])
    await settle(put(gateway, start + suffix, 'value', cluster.clock.now() + 9_000, {}))
  machineOf(leader!).crash('power-lost')
  const { operatorId } = await settle(split())
  expect(await settle(gateway.placement.awaitOperator(operatorId, 5_000))).toMatchObject({ state: 'done' })
  expect(cluster.failures).toEqual([])
})

test('a range whose nodes are all down is unavailable, not unknown', async () => {
  const { cluster, machineOf, listed, codeOf } = await started(9, 12)
  const nodesOf = (rangeId: number) =>
    listed.find((one) => one.rangeId === rangeId)!.replicas.map(({ nodeId }) => nodeId)
  const system = nodesOf(1)
  const sparesSystem = (rangeId: number) =>
    nodesOf(rangeId).filter((id) => system.includes(id)).length < system.length / 2
  const { rangeId } = listed.find((range) => sparesSystem(range.rangeId))!
  const down = nodesOf(rangeId)
  const { placement } = machineOf(system.find((id) => !down.includes(id))!).node!
  expect(await codeOf(placement.explain(999))).toBe('NOT_FOUND')

  for (const nodeId of down) machineOf(nodeId).crash('power-lost')
  await cluster.clock.run(8_000)
  const commands = [
    () => placement.explain(rangeId),
    () => placement.hashes(rangeId),
    () => placement.hashes(undefined),
    () => placement.startOperator({ kind: 'split', rangeId }),
    () => placement.startOperator({ kind: 'transfer-leader', rangeId, nodeId: down[0]! }),
  ]
  for (const command of commands) expect(await codeOf(command()), String(command)).toBe('UNAVAILABLE')
  expect(cluster.failures).toEqual([])
})

test('a node without a majority does not claim that another node does not exist', async () => {
  const { cluster, machineOf, codeOf } = await started(3, 1)
  const { health } = machineOf(1).node!
  expect(await codeOf(health.requireNode(4))).toBe('NOT_FOUND')
  for (const nodeId of [2, 3]) machineOf(nodeId).crash('power-lost')
  await cluster.clock.run(5_000)
  expect([await codeOf(health.requireNode(2)), await codeOf(health.requireNode(4))]).toEqual(['ok', 'UNAVAILABLE'])
})
