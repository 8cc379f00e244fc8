export { isGreeting } from './clients/client-messages.js'
export { ClusterClient } from './clients/cluster-client.js'
export { loadClusterClient } from './clients/load-client.js'
export type { BootstrapConfig, Diagnostics, NodeConfig, NodePlatform } from './config.js'
export { CordilleraNode } from './cordillera-node.js'
export { describeShortage, tryOutOfMemory } from './doctor/memory-checks.js'
export { DamageHistory } from './health-stats/damage-history.js'
export type {
  CertificateReport,
  LastFailure,
  MemoryKills,
  MemoryReport,
  MemoryUse,
} from './health-stats/health-stats-report.js'
export { decodeIdentity, IDENTITY_FILE, readIdentity, readProtocol } from './joining/identity.js'
export { BOOTSTRAP_LISTEN_MS, bootstrapConfigFromList } from './joining/join-list.js'
export { NODE_METRICS } from './metrics/metric-list.js'
export { NodeHealth } from './node-health.js'
export { readSmallFile, replaceSmallFile } from './small-file.js'
export { makeRoomToOpen } from './store/ballast.js'
export { restoreProgress, trackProgress } from './store/progress-file.js'
export { dropUnreplayableWrites, repairLogs } from './store/repair-logs.js'
export {
  findUnfinishedRepair,
  forgetRepairReports,
  hasRepairReports,
  markStateRepair,
  type RepairedPart,
  readRepairReports,
} from './store/repair-marks.js'
export { repairState } from './store/repair-state.js'
