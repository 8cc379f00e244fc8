import { LossOfQuorumRecovery, type LossOfQuorumRecoveryDeps } from './loss-of-quorum-recovery.js'
import { SystemRangeRecovery } from './system-range-recovery.js'

export interface RecoveryOperations {
  readonly lossOfQuorum: LossOfQuorumRecovery
  readonly systemRange: SystemRangeRecovery
}

/** Pass it to `RangeOperations.enableRecovery`. */
export function buildRecovery(deps: LossOfQuorumRecoveryDeps): RecoveryOperations {
  const lossOfQuorum = new LossOfQuorumRecovery(deps)
  return { lossOfQuorum, systemRange: new SystemRangeRecovery({ ...deps, lossOfQuorum }) }
}
