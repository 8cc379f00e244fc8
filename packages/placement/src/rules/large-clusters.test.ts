import { SeededRandom } from '@cordillera/base'
import { expect, it, onTestFinished, vi } from 'vitest'
import { BalanceTargets } from './balance-targets.js'
import { ClusterModel } from './testing/cluster-model.js'

function scattered(nodes: number, ranges: number, bytes: number): ClusterModel {
  const random = new SeededRandom(1)
  const cluster = new ClusterModel(Array(nodes).fill(''), { mergeCooldownMs: 300_000 })
  for (let i = 0; i < ranges; i++) {
    const places = new Set([1 + (i % nodes)])
    while (places.size < 3) places.add(1 + random.below(nodes))
    cluster.addRange([...places], { bytes })
  }
  return cluster
}

it.each([100, 1_200])('a drain of %i leaders takes at most four rounds', (leaders) => {
  const cluster = scattered(3, 3 * leaders, 32 << 20)
  cluster.node(1).membership = 'draining'
  for (let round = 0; round <= 4; round++) cluster.step()
  expect(cluster.leadersOf(1)).toBe(0)
})

it('a drain is quick even if most other nodes are empty', () => {
  const cluster = scattered(3, 1_800, 32 << 20)
  for (let i = 0; i < 47; i++) cluster.addNode('')
  cluster.node(1).membership = 'draining'
  for (let round = 0; round <= 6; round++) cluster.step()
  expect(cluster.leadersOf(1)).toBe(0)
})

it('fifty nodes merge ten pairs of empty ranges a second', () => {
  const cluster = scattered(50, 800, 0)
  for (let second = 0; second < 20; second++) cluster.step()
  expect(cluster.done.get('merge')).toBeGreaterThanOrEqual(200)
})

it('fifty nodes split more ranges at once than three', () => {
  const splits = (nodes: number) =>
    scattered(nodes, 500, 65 << 20)
      .step()
      .filter(({ kind }) => kind === 'split')
  expect([splits(3).length, splits(50).length]).toEqual([16, 400])
})

/** The number of replica moves whose gain one round computes. */
function movesWeighedIn(cluster: ClusterModel): number {
  const gainOfMove = vi.spyOn(BalanceTargets.prototype, 'gainOfMove')
  onTestFinished(() => gainOfMove.mockRestore())
  cluster.step()
  return gainOfMove.mock.calls.length
}

it('zones of unequal size do not make a round weigh each replica for each node', () => {
  const cluster = new ClusterModel([2, 4, 8].flatMap((size, zone) => Array(size).fill(`zone=${zone}`)))
  for (let i = 0; i < 400; i++) cluster.addRange([1 + (i % 2), 3 + (i % 4), 7 + (i % 8)])
  expect(movesWeighedIn(cluster)).toBeLessThan(400)
})

it('a round does not weigh empty ranges for nodes that lack only data', () => {
  const cluster = new ClusterModel(Array(12).fill(''))
  for (let i = 0; i < 600; i++) {
    const nodes = [0, 1, 2].map((at) => 1 + ((i + at) % 12))
    cluster.addRange(nodes, { bytes: nodes[0] === 1 ? 32 << 20 : 0 })
  }
  expect(movesWeighedIn(cluster)).toBeLessThan(600)
})
