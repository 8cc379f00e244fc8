export type * from './admin.js'
export { type ClientPorts, ClusterClient } from './clients/cluster-client.js'
export type { RangeFilter } from './cluster-view.js'
export * from './config.js'
export { CordilleraNode } from './cordillera-node.js'
export { type FoundedIdentity, foundingDocument } from './joining/founding.js'
export {
  type FoundingDocument,
  type FoundingNode,
  IDENTITY_FILE,
  readIdentity,
  writeIdentity,
} from './joining/identity.js'
export type { NodeMetrics } from './metrics.js'
export { readSmallFile } from './small-file.js'
export { makeRoomToOpen } from './store/ballast.js'
export { repairLogs } from './store/repair-logs.js'
export { repairState } from './store/repair-state.js'
