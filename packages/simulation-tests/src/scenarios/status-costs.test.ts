import type { CordilleraNode } from '@cordillera/node'
import { VirtualCluster } from '@cordillera/simulator'
import { SpanSizeEstimator } from '@cordillera/storage'
import { expect, onTestFinished, test, vi } from 'vitest'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

async function ready(nodes: number, ranges: number) {
  const world = new VirtualCluster({ seed: 1, runTurns: eventLoopTurns, nodes, ranges })
  world.startAll()
  while (!world.isReady()) await world.clock.run(500)
  await world.clock.run(2_100)
  const sent = () => world.nodes().reduce((sum, node) => sum + node.metrics().peer_bytes_sent_total!, 0)
  const sizeOf = vi.spyOn(SpanSizeEstimator.prototype, 'sizeOf')
  onTestFinished(() => sizeOf.mockRestore())
  const costOf = async <T>(look: (node: CordilleraNode) => Promise<T>) => {
    const before = sent()
    await world.clock.run(1)
    sizeOf.mockClear()
    const answer = await world.settle(look(world.nodes()[0]!), 5_000)
    return { answer, measurements: sizeOf.mock.calls.length, bytes: sent() - before }
  }
  return { world, costOf }
}

test('a page measures only its own ranges, and long lists use the sizes that leaders know', async () => {
  const { costOf } = await ready(3, 110)
  const page = await costOf((node) => node.ranges({ limit: 2 }))
  const all = await costOf((node) => node.ranges({}))
  const nodes = await costOf((node) => node.nodes())
  expect([page, all, nodes].map(({ measurements }) => measurements)).toEqual([2 * 3, 3, 3])
  expect([page, all].map(({ answer }) => answer.ranges.length)).toEqual([2, 111])
  expect(nodes.answer.map(({ replicas, bytes }) => [replicas, bytes > 0])).toEqual(Array(3).fill([111, true]))
  expect(page.bytes).toBeLessThan(all.bytes / 2)
  const doctor = await costOf((node) => node.doctor())
  expect(doctor.bytes, 'doctor fetches no descriptors that it knows').toBeLessThan(1.3 * all.bytes)
})

test('a node lists the halves of a split that it has missed, even if all their nodes are down', async () => {
  const { world } = await ready(6, 1)
  await world.settle(world.nodes()[0]!.placement.setSettings({ placementEnabled: false }), 5_000)
  const { rangeId, start } = world.nodes()[0]!.router.descriptors().at(-1)!
  const holders = world.machines.filter(({ descriptors }) => descriptors.some((one) => one.rangeId === rangeId))
  const [early, late] = world.machines
    .filter((one) => !holders.includes(one) && one.node!.driver.current === undefined)
    .map(({ node }) => node)
  const key = `${start}x`
  await world.settle(
    holders[0]!.node!.operations.splitter.split({ rangeId, version: 1, key, rightId: 99 }, 5_000),
    5_000,
  )
  const expectSplit = async (node: CordilleraNode): Promise<void> => {
    expect(node.router.descriptorOf(99)).toBeUndefined()
    expect((await world.settle(node.ranges({ key }), 5_000)).ranges).toMatchObject([{ rangeId: 99 }])
  }
  await expectSplit(early!)
  for (const machine of holders) machine.crash('power-lost')
  await expectSplit(late!)
})
