import { RangeRecovering, type RangeRecoveringDeps } from './range-recovering.js'
import { SystemRecovering } from './system-recovering.js'

export interface RecoveryOperations {
  readonly recovering: RangeRecovering
  readonly systemRecovering: SystemRecovering
}

/** Pass it to `RangeOperations.enableRecovery`. */
export function buildRecovery(deps: RangeRecoveringDeps): RecoveryOperations {
  const recovering = new RangeRecovering(deps)
  return { recovering, systemRecovering: new SystemRecovering({ ...deps, recovering }) }
}
