export { answerTimestamps, type LeadershipCheck } from './answer-timestamps.js'
export type { OraclePause } from './oracle-pause.js'
export { decodeOracleRecord, encodeOracleRecord, type OracleRecord } from './oracle-record.js'
export { NO_KEYS, type ReadSnapshotTracker, type SnapshotSource } from './read-snapshot-tracker.js'
export { refreshSafePoint } from './refresh-safe-point.js'
export { TimestampClient } from './timestamp-client.js'
export {
  CLIENT_TIMESTAMPS_MAX,
  ORACLE_KEY,
  type SystemRange,
  type TimestampIssuer,
  TimestampOracle,
} from './timestamp-oracle.js'
export type { TimestampClaim, TimestampSource, TimestampWaiter } from './timestamp-source.js'
