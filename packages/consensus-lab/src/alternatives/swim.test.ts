import { expect, test } from 'vitest'
import { SimulatedWorld } from '../world/simulated-world.js'
import { SwimMember } from './swim.js'

const start = () => new SimulatedWorld({ seed: 1, nodes: 10 }, (host) => new SwimMember(host))

test('indirect pings keep one broken link from raising a suspicion', async () => {
  const world = start()
  world.cut((from, to) => from + to === 3)
  await world.clock.run(60_000)
  for (const swim of world.programs) expect(swim.about(1)).toEqual({ node: 1, status: 'alive', incarnation: 0 })
})

test('a node that was briefly away refutes the suspicion with a new incarnation', async () => {
  const world = start()
  world.split([1])
  await world.clock.runUntil(() => world.programs.some((swim) => swim.about(1).status === 'suspect'), 60_000)
  world.heal()
  await world.clock.run(60_000)
  for (const swim of world.programs) expect(swim.about(1)).toEqual({ node: 1, status: 'alive', incarnation: 1 })
})
