import { expect, it } from 'vitest'
import { NodeCapacityEstimator } from './node-capacity-estimator.js'
import { smallPicture } from './testing/small-picture.js'

it('a new driver keeps the proven usage and the last limits, although one node knows neither', () => {
  const former = { usage: { cpu: 900, written: 50, sent: 100 }, lastLimits: ['link' as const] }
  const successor = new NodeCapacityEstimator()
  successor.inherit(former)
  successor.inherit(new NodeCapacityEstimator())
  successor.observe(smallPicture({ nodes: ['', '', ''], ranges: [[1, 2, 3]] }))
  expect(successor).toMatchObject(former)
})
