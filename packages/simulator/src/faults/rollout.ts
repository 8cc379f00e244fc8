import { ignoreCoded, type Random, type Release } from '@cordillera/base'
import { NEXT_RELEASE } from '../environment/releases.js'
import type { SimulatedNode } from '../environment/simulated-node.js'
import type { VirtualCluster } from '../environment/virtual-cluster.js'
import { oneOf } from '../random-choice.js'
import type { UPGRADE_STEPS } from './fault-kinds.js'

/** Several of the ten-second polls by which a node learns of a change that it has missed. */
const FINISH_MS = 30_000

/**
 * Plays a careless administrator, who upgrades, goes back, holds and finalizes at any moment.
 * Returns the machine that the step concerns, if any. The caller restarts it if it has stopped.
 */
export function takeUpgradeStep(
  { machines, oldRelease }: VirtualCluster,
  step: (typeof UPGRADE_STEPS)[number],
  random: Random,
): SimulatedNode | undefined {
  if (step === 'upgrade') return install(machines, NEXT_RELEASE, random)
  if (step === 'step-back') return install(machines, oldRelease, random)
  const machine = oneOf(random, machines)
  if (machine.node === undefined) return undefined
  void machine.node.upgrades[step]().catch(ignoreCoded)
  // The last old node may die just now, and return to a finalized cluster.
  const [last, ...more] = machines.filter(({ node, release }) => node !== undefined && release === oldRelease)
  if (step === 'hold' || last === undefined || last.isOutdated || more.length > 0 || random.below(2) === 0)
    return machine
  last.crash('killed')
  return last
}

function install(machines: readonly SimulatedNode[], release: Release, random: Random): SimulatedNode | undefined {
  const others = machines.filter(({ installed, isOutdated }) => installed !== release && !isOutdated)
  // The last machine lags, so that releases stay mixed and finalizing may leave it behind.
  if (others.length === 0 || (others.length === 1 && random.below(8) > 0)) return undefined
  const machine = oneOf(random, others)
  machine.installed = release
  if (machine.node !== undefined && random.below(2) === 0) machine.close()
  else machine.crash(oneOf(random, ['killed', 'power-lost'] as const))
  return machine
}

/** Gives every machine the next release. Healing restarts those that this stops. */
export function installEverywhere({ machines }: VirtualCluster): void {
  for (const machine of machines) {
    machine.installed = NEXT_RELEASE
    if (machine.release !== NEXT_RELEASE && !machine.isOutdated) machine.crash('killed')
  }
}

/** Finalizes in a healed cluster. Returns a violation unless every node follows. */
export async function finishUpgrade(cluster: VirtualCluster): Promise<string[]> {
  const { clock } = cluster
  const isDone = (): boolean => cluster.nodes().every(({ protocol }) => protocol.current === NEXT_RELEASE.newest)
  for (const endMs = clock.now() + FINISH_MS; !isDone() && clock.now() < endMs;) {
    for (const { upgrades } of cluster.nodes()) void upgrades.finalize().catch(ignoreCoded)
    await clock.run(1_000)
  }
  return isDone() ? [] : ['the upgrade could not be finalized']
}
