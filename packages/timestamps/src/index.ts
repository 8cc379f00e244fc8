export { ORACLE_KEY, Oracle } from './oracle.js'
export { decodeOracleRecord, encodeOracleRecord, type OracleRecord } from './oracle-record.js'
export { Snapshots } from './snapshots.js'
export { TimestampClient } from './timestamp-client.js'
