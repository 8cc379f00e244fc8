export { checkLinearizable } from './checkers/linearizability.js'
export type { Operation } from './checkers/operation.js'
export { MachineClock } from './environment/machine-clock.js'
export { VirtualCluster } from './environment/simulated-cluster.js'
export type { SimulatedNode } from './environment/simulated-node.js'
export { ProcessClock, turnsBy, VirtualClock } from './environment/virtual-clock.js'
export { VirtualTransport } from './environment/virtual-transport.js'
export {
  COMMANDS,
  FAULT_KINDS,
  type FaultKind,
  NETWORK_FAULTS,
  PROCESS_FAULTS,
  PROFILES,
  UPGRADE_STEPS,
} from './faults/fault-kinds.js'
export { FaultSchedule } from './faults/fault-schedule.js'
export { oneOf, sample } from './random-choice.js'
export type { SeedOptions } from './read-options.js'
export { runSeed, type SeedReport } from './run-seed.js'
export { drawOptions } from './seed-options.js'
export { shrink } from './shrink.js'
