import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

test('the weight that was set last counts, whether by a flag or by a command', async () => {
  const cluster = new SimulatedCluster({ seed: 1, runTurns: eventLoopTurns, nodes: 3, late: 1, ranges: 24 })
  const { clock, machines } = cluster
  const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 30_000)
  const until = async (condition: () => boolean) => expect(await clock.runUntil(condition, 120_000)).toBe(true)
  const [first, second, , joiner] = machines
  const start = async (weight: number | undefined): Promise<void> => {
    joiner!.weight = weight
    joiner!.start()
    await until(() => joiner!.node?.isReady() === true)
    await clock.run(1_000)
  }
  const weights = async () => (await settle(second!.node!.nodes())).map(({ weight }) => weight)
  cluster.startAll()
  await until(() => cluster.isReady())

  await start(0.25)
  await clock.run(30_000)
  expect(await weights()).toEqual([1, 1, 1, 0.25])
  expect(joiner!.replicas.length).toBeGreaterThanOrEqual(5)
  expect(joiner!.replicas.length).toBeLessThanOrEqual(7)

  await settle(first!.node!.health.setWeight(4, 1))
  expect(await weights()).toEqual([1, 1, 1, 1])
  await until(() => joiner!.replicas.length >= 17)
  await expect(settle(first!.node!.health.setWeight(9, 1))).rejects.toMatchObject({ code: 'NOT_FOUND' })

  await settle(first!.node!.health.setWeight(4, 2))
  joiner!.crash('killed')
  await start(undefined)
  expect(await weights()).toEqual([1, 1, 1, 2])
  joiner!.crash('killed')
  await start(0.5)
  expect(await weights()).toEqual([1, 1, 1, 0.5])
  await clock.run(10_000)
  const plan = await settle(first!.node!.health.rebalances.plan({ add: 1, weight: 3 }))
  expect(plan.nodes.map(({ weight }) => weight)).toEqual([1, 1, 1, 0.5, 3])
})
