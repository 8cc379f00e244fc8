import { ignoreCoded } from '@cordillera/base'
import { oneOf } from '@cordillera/simulator'
import type { SimulatedCluster } from './simulated-cluster.js'

const WEIGHTS = [0.1, 0.5, 1, 2, 10]
/** Leaves placement a few seconds to act on each of them. */
const COMMANDS = 4

/** Gives half of the machines a weight to start with, and changes weights by command for a while. */
export function drawWeights(cluster: SimulatedCluster, forMs: number): void {
  const random = cluster.fork()
  for (const machine of cluster.machines) if (random.below(2) === 0) machine.weight = oneOf(random, WEIGHTS)
  const change = (): void => {
    const nodes = cluster.nodes()
    if (nodes.length === 0) return
    const { nodeId } = oneOf(random, nodes).identity
    oneOf(random, nodes).health.setWeight(nodeId, oneOf(random, WEIGHTS)).catch(ignoreCoded)
  }
  for (let i = 0; i < COMMANDS; i++) cluster.clock.after(random.below(Math.max(1, forMs)), change)
}
