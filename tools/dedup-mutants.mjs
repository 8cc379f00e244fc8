// @ts-check

/**
 * The dedup table and idempotency records: nothing runs twice because a range has forgotten it.
 *
 * @type {readonly import('./mutants.mjs').Mutant[]}
 */
export const dedupMutants = [
  {
    name: 'evicted-session-runs-again',
    row: '27: a copy of an operation whose session was evicted',
    file: 'packages/ranges/src/apply/dedup-table.ts',
    find: 'return sentAfter < this.knownSince ||',
    put: 'return sentAfter < 0 ||',
    test: 'packages/ranges/src/apply/dedup-table.property',
  },
  {
    name: 'dropped-outcome-runs-again',
    row: '27: a copy of an operation whose outcome was dropped for want of room',
    file: 'packages/ranges/src/apply/dedup-table.ts',
    find: '(sequence < this.droppedBelow && sentAfter < this.droppedAt)',
    put: '(sequence < this.droppedBelow && sentAfter < 0)',
    test: 'packages/ranges/src/apply/dedup-table.property',
  },
  {
    name: 'eviction-forgotten-at-a-merge',
    row: '27: the other half of a merged range has evicted the session',
    file: 'packages/ranges/src/apply/dedup-table.ts',
    find: 'twin?.knownSince ?? forgottenUntil',
    put: 'twin?.knownSince ?? 0',
    test: 'packages/ranges/src/apply/dedup-table.property',
  },
  {
    name: 'doubtful-write-sent-as-new',
    row: '27: only an operation without an earlier copy may be sent with a later time',
    file: 'packages/router/src/batch.ts',
    find: '(outcome === OUTCOME_FORGOTTEN && !this.mayBeProposed)',
    put: '(outcome === OUTCOME_FORGOTTEN && this.attempts > 0)',
    test: 'packages/router/src/router.test',
  },
  {
    name: 'idempotency-record-removed-too-early',
    row: '27, 35: the log may apply again what asks for a record',
    file: 'packages/storage/src/state/idempotency-records.ts',
    find: 'madeAt <= replica.flushedTenMinutesAgo',
    put: 'madeAt <= tenMinutesAgo',
    test: 'packages/storage/src/state/state-store.property',
  },
  {
    name: 'idempotency-records-missing-in-snapshots',
    row: '27, 35: a replica that came by a snapshot runs a request again',
    file: 'packages/storage/src/state/snapshots/outgoing-snapshot.ts',
    find: 'RANGE_COLUMNS.map(',
    put: 'RANGE_COLUMNS.slice(0, 2).map(',
    test: 'packages/storage/src/state/snapshots/snapshots.test',
  },
]
