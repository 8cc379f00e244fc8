import { ManualClock } from '@cordillera/base/testing'
import { expect, test } from 'vitest'
import { EtcdBackend } from '../etcd-backend.js'
import { InMemoryCluster } from '../testing/in-memory-cluster.js'
import { LeaseReaperElection } from './lease-reaper-election.js'

/** Three candidates that start together. The first one wins. */
async function startElections(clockOfFirst?: ManualClock) {
  const cluster = new InMemoryCluster()
  const changes: string[] = []
  const elections = [clockOfFirst ?? cluster.clock, cluster.clock, cluster.clock].map((clock, i) => {
    const election: LeaseReaperElection = new LeaseReaperElection(new EtcdBackend(cluster.node, clock), () =>
      changes.push(`${i} ${election.isWon ? 'wins' : 'loses'}`),
    )
    void election.run()
    return election
  })
  await cluster.pass()
  expect(changes.splice(0)).toEqual(['0 wins'])
  return { cluster, elections, changes }
}

test('the winner stays while it runs', async () => {
  const { cluster, changes } = await startElections()
  await cluster.pass(60_000)
  expect(changes).toEqual([])
})

test.each(['resign', 'close'] as const)('after %s(), another one wins at its next heartbeat', async (end) => {
  const { cluster, elections, changes } = await startElections()
  await elections[0]![end]()
  await cluster.pass(2_001)
  expect(changes).toEqual(['0 loses', '1 wins'])
  await cluster.pass(20_000)
  expect(changes).toHaveLength(2)
})

test('a loser that closes leaves the winner alone', async () => {
  const { cluster, elections, changes } = await startElections()
  const commits = cluster.log.length
  await elections[1]!.close()
  expect(cluster.log).toHaveLength(commits)
  await cluster.pass(20_000)
  expect(changes).toEqual([])
})

test('a paused winner is replaced after seven seconds, and gives up when it wakes', async () => {
  const paused = new ManualClock()
  const { cluster, changes } = await startElections(paused)
  await cluster.pass(6_999)
  expect(changes).toEqual([])
  await cluster.pass(4_000)
  expect(changes).toEqual(['1 wins'])
  paused.advance(11_000)
  await cluster.pass()
  expect(changes).toEqual(['1 wins', '0 loses'])
})

test('nobody is elected during an outage, and one candidate is afterwards', async () => {
  const { cluster, elections } = await startElections()
  const winners = () => elections.filter(({ isWon }) => isWon)
  cluster.isDown = true
  await cluster.pass(20_000)
  expect(winners()).toHaveLength(0)
  cluster.isDown = false
  await cluster.pass(2_001)
  expect(winners()).toHaveLength(1)
})
