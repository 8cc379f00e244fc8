import { type SimulatedClusterOptions, THIS_RELEASE, TraceHasher, VirtualCluster } from '@cordillera/simulator'
import { RaftChecker } from './checkers/raft-checker.js'
import { UpgradeChecker } from './checkers/upgrade-checker.js'

/** A cluster that tests the engine: its limits are small, and every step is checked and traced. */
export class SimulatedCluster extends VirtualCluster {
  readonly trace: TraceHasher
  readonly checker: RaftChecker
  readonly upgradeChecker: UpgradeChecker

  constructor(options: SimulatedClusterOptions) {
    const upgradeChecker = new UpgradeChecker(options.oldRelease ?? THIS_RELEASE)
    const checks = { trace: new TraceHasher(), checker: new RaftChecker(), upgradeChecker }
    super(options, checks)
    this.trace = checks.trace
    this.checker = checks.checker
    this.upgradeChecker = checks.upgradeChecker
  }
}
