/**
 * `cordillera/simulate` tests an application against a simulated cluster. It is experimental, so
 * any release may change it. See `docs/simulate.md`.
 */
import { checkNodeVersion } from './library/check-node-version.js'

checkNodeVersion()

export { simulate } from './simulate/run-seeds.js'
export type { FaultGroup, Scenario, SimulatedMachine, SimulateOptions, Simulation } from './simulate/simulation.js'
