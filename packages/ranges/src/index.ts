export * from './admin-command.js'
export * from './apply-entry.js'
export { meetsOnlyClosedIntents, UNREADABLE } from './apply-transaction.js'
export { DEDUP_LIMITS, DedupTable, SESSION_ENDED } from './dedup-table.js'
export * from './descriptor.js'
export * from './descriptor-codec.js'
export * from './epoch.js'
export * from './expiry.js'
export {
  decodeIdempotencyRecord,
  encodeIdempotencyRecord,
  IDEMPOTENCY_MS,
  type IdempotencyRecord,
} from './idempotency-record.js'
export * from './initial-spans.js'
export * from './keyspace.js'
export * from './limits.js'
export * from './merge.js'
export * from './outcome.js'
export * from './recovery.js'
export * from './replica-change.js'
export * from './scan.js'
export * from './scan-through.js'
export * from './split.js'
export * from './spread.js'
export * from './stored-value.js'
export {
  keysOfStep,
  type Mutation,
  type TransactionId,
  type TransactionStep,
  valueLengthOf,
} from './transaction-command.js'
export { type Intent, idOf, isSameTransaction, type TransactionRecord, TransactionTable } from './transaction-table.js'
export { ExpiringWrite, Write } from './write.js'
export {
  bringsValue,
  type Command,
  checkWriteBlock,
  conditionsOf,
  decodeCommands,
  decodeWriteBlock,
  type EntryConditions,
  entryHoldsPut,
  holdsPut,
  joinBlocks,
  keyOfCommand,
  type WriteBlock,
  WriteBlockBuilder,
  type WriteBlockHeader,
} from './write-block.js'
export { guardedBy, isConditional, NO_SESSION, type Session, type WriteGuard } from './write-guard.js'
