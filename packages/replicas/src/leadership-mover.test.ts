import { LEADER_TRANSFER_INTERVAL_MS } from '@cordillera/base'
import { expect, it } from 'vitest'
import { keyIn, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

const SLOW = { condition: 'slow', space: 'ample' } as const

/** Node 1 leads a range of three replicas. All else being equal, its successor is node 2. */
async function ledByFirst() {
  const stores = await TestStoreCluster.open(3, 1)
  const replicas = await stores.untilLedBy(1)
  const descriptor = stores.descriptors[1]!
  const write = () => stores.execute(writeOf(descriptor, keyIn(descriptor, 'k'), 'v'))
  await write()
  await stores.pass(100)
  const replica = replicas.replica(descriptor.rangeId)!
  const untilLeader = (nodeId: number) =>
    stores.until(() => stores.leaderOf(descriptor.rangeId)?.nodeId === nodeId, `node ${nodeId} leads`)
  const target = () => replica.nodeOf(replica.core.transferee)
  const failTransfer = async () => {
    stores.loses = ({ kind }) => kind === 'timeout-now'
    await stores.until(() => target() === 0, 'the transfer times out')
    await write()
    await stores.pass(10)
  }
  return { stores, replicas, mover: replicas.leaderships, replica, write, untilLeader, target, failTransfer }
}

it('moves a leadership to the named node, if that is another voter', async () => {
  const { mover, replica, untilLeader } = await ledByFirst()
  expect([1, 4].map((node) => mover.move(replica, 'operator', node))).toEqual(['impossible', 'impossible'])
  expect(mover.move(replica, 'operator', 3)).toBe('moving')
  await untilLeader(3)
  expect(mover.move(replica, 'operator', 2)).toBe('impossible')
})

it('lets a stronger reason redirect a transfer, but not a weaker one', async () => {
  const { mover, replica, target } = await ledByFirst()
  const reasons = ['operator', 'leaving', 'draining', 'unhealthy'] as const
  for (const [i, reason] of reasons.entries()) {
    const [node, other] = i % 2 === 0 ? [2, 3] : [3, 2]
    mover.move(replica, reason, node)
    for (const weaker of reasons.slice(0, i)) expect(mover.move(replica, weaker, other)).toBe('moving')
    expect(target()).toBe(node)
  }
})

it.each(['disconnected', 'draining', 'unhealthy', 'lagging'])('passes over a successor that is %s', async (flaw) => {
  const { stores, replicas, mover, replica, write, target } = await ledByFirst()
  if (flaw === 'disconnected') stores.isolate(2)
  if (flaw === 'draining') mover.drainingNodes.add(2)
  if (flaw === 'unhealthy') replicas.storeMonitor.onPeer(2, SLOW)
  if (flaw === 'lagging') {
    stores.loses = ({ to }) => to === replica.replicaOn(2)
    await write()
  }
  mover.move(replica, 'leaving')
  expect(target()).toBe(3)
})

it('forgets that a node was draining when its link comes up again', async () => {
  const { stores, mover, replica, target } = await ledByFirst()
  mover.drainingNodes.add(2)
  stores.rejoin(2)
  mover.move(replica, 'leaving')
  expect(target()).toBe(2)
})

it('settles for an unhealthy successor, unless poor health is the reason to move', async () => {
  const { replicas, mover, replica } = await ledByFirst()
  for (const node of [2, 3]) replicas.storeMonitor.onPeer(node, SLOW)
  expect(mover.move(replica, 'unhealthy')).toBe('impossible')
  expect(mover.move(replica, 'draining')).toBe('moving')
})

it('blocks no writes for a named node that would decline to lead', async () => {
  const { replicas, mover, replica, target } = await ledByFirst()
  replicas.storeMonitor.onPeer(2, SLOW)
  expect([mover.move(replica, 'operator', 2), target()]).toEqual(['paused', 0])
  replicas.storeMonitor.onPeer(3, SLOW)
  expect([mover.move(replica, 'operator', 2), target()]).toEqual(['moving', 2])
})

it('does not prolong the transfer of an unhealthy leader when the ranking of peers changes', async () => {
  const { mover, replica, target } = await ledByFirst()
  mover.move(replica, 'unhealthy')
  mover.drainingNodes.add(2)
  expect([mover.move(replica, 'unhealthy'), target()]).toEqual(['moving', 2])
})

it('serves writes for a while after a failed transfer, then tries another peer', async () => {
  const { stores, mover, replica, write, target, failTransfer } = await ledByFirst()
  mover.move(replica, 'leaving')
  await failTransfer()
  expect(mover.move(replica, 'leaving')).toBe('paused')
  expect(await write()).toMatchObject({ kind: 'written' })
  await stores.pass(LEADER_TRANSFER_INTERVAL_MS)
  expect([mover.move(replica, 'leaving'), target()]).toEqual(['moving', 3])
})

it('does not pause for a new target, or while the node drains', async () => {
  const { mover, replica, failTransfer } = await ledByFirst()
  mover.move(replica, 'operator', 2)
  await failTransfer()
  expect([2, 3].map((node) => mover.move(replica, 'operator', node))).toEqual(['paused', 'moving'])
  mover.move(replica, 'draining')
  await failTransfer()
  expect(mover.move(replica, 'draining')).toBe('moving')
})

it.each([
  ['operator', 'moving'],
  ['unhealthy', 'paused'],
] as const)('when a leadership comes straight back, a second %s move is %s', async (reason, expected) => {
  const { stores, mover, replica, untilLeader } = await ledByFirst()
  mover.move(replica, reason, 2)
  await untilLeader(2)
  const second = stores.stores.get(2)!.replicas
  second.leaderships.move(second.replica(replica.descriptor.rangeId)!, reason, 1)
  await untilLeader(1)
  expect(mover.move(replica, reason, 2)).toBe(expected)
})
