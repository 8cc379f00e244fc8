export { MachineClock } from './environment/machine-clock.js'
export { FIRST_RELEASE, NEXT_RELEASE, THIS_RELEASE } from './environment/releases.js'
export type { SimulatedNode } from './environment/simulated-node.js'
export { TraceHasher } from './environment/trace-hasher.js'
export { ProcessClock, type RunTurns, turnsBy, VirtualClock } from './environment/virtual-clock.js'
export { type SimulatedClusterOptions, VirtualCluster } from './environment/virtual-cluster.js'
export { VirtualTransport } from './environment/virtual-transport.js'
export {
  COMMANDS,
  DISK_FAULTS,
  FAULT_KINDS,
  type FaultKind,
  NETWORK_FAULTS,
  PROCESS_FAULTS,
  PROFILES,
  type Profile,
  SLOW_NETWORK_FAULTS,
  UPGRADE_STEPS,
} from './faults/fault-kinds.js'
export { FaultSchedule } from './faults/fault-schedule.js'
export { finishUpgrade, installEverywhere } from './faults/rollout.js'
export { oneOf, sample } from './random-choice.js'
