import { expect, it } from 'vitest'
import { NodeCapacityEstimator } from './node-capacity-estimator.js'
import { smallCluster } from './testing/small-cluster.js'

it('a new driver keeps the proven usage and the last bottlenecks, although one node knows neither', () => {
  const former = { usage: { cpu: 900, written: 50, sent: 100 }, lastBottlenecks: ['link' as const] }
  const successor = new NodeCapacityEstimator()
  successor.inherit(former)
  successor.inherit(new NodeCapacityEstimator())
  successor.observe(smallCluster({ nodes: ['', '', ''], ranges: [[1, 2, 3]] }))
  expect(successor).toMatchObject(former)
})
