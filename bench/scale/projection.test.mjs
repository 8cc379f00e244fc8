import { expect, test } from 'vitest'
import { project } from './projection.mjs'

const nodesOf = (...times) => times.map((cpuMicros) => ({ cpuMicros, frames: 8, syncs: 4 }))
const controls = [nodesOf(32, 16, 16), nodesOf(32, 16, 16)]
const roundOf = (...times) => ({ operations: 8, large: nodesOf(...times), controls })

test('a cluster that costs as much as the controls scales perfectly', () => {
  const figures = project([roundOf(32, 16, 16, 32, 16, 16)])
  expect(figures).toMatchObject({ efficiency: 1, gain: 2, cpuMicros: 16, frames: 6, controlFrames: 6, syncs: 3 })
})

test('the node that is busiest over all rounds limits the gain', () => {
  const figures = project([roundOf(96, 16, 16, 32, 16, 16), roundOf(32, 16, 16, 80, 16, 160)])
  expect(figures).toMatchObject({ efficiency: 0.5, efficiencyMin: 0.4, gain: 128 / 176 })
})
