import type { Mutant } from './mutant.ts'

/** Bugs planted in the dedup table and idempotency records. */
export const dedupMutants: readonly Mutant[] = [
  {
    name: 'evicted-session-runs-again',
    row: '27: a retry applies again after its session was evicted',
    file: 'packages/ranges/src/apply/dedup-table.ts',
    find: 'return sentAfter < this.knownSince ||',
    put: 'return sentAfter < 0 ||',
    test: 'packages/ranges/src/apply/dedup-table.property',
  },
  {
    name: 'dropped-outcome-runs-again',
    row: '27: a retry applies again after its outcome was dropped',
    file: 'packages/ranges/src/apply/dedup-table.ts',
    find: '(sequence < this.droppedBelow && sentAfter < this.droppedAt)',
    put: '(sequence < this.droppedBelow && sentAfter < 0)',
    test: 'packages/ranges/src/apply/dedup-table.property',
  },
  {
    name: 'eviction-forgotten-at-a-merge',
    row: '27: a merge forgets that one half evicted the session',
    file: 'packages/ranges/src/apply/dedup-table.ts',
    find: 'twin?.knownSince ?? forgottenUntil',
    put: 'twin?.knownSince ?? 0',
    test: 'packages/ranges/src/apply/dedup-table.property',
  },
  {
    name: 'doubtful-write-sent-as-new',
    row: '27: a write that may have been proposed is resent as a new one',
    file: 'packages/router/src/dispatch/range-batch.ts',
    find: '(outcome === OUTCOME_FORGOTTEN && !this.mayBeProposed)',
    put: '(outcome === OUTCOME_FORGOTTEN && this.attempts > 0)',
    test: 'packages/router/src/router-outcomes.test',
  },
  {
    name: 'idempotency-record-removed-too-early',
    row: '27, 35: a record is removed while a log replay may still need it',
    file: 'packages/storage/src/state/idempotency-record-store.ts',
    find: 'madeAt <= replica.flushedTenMinutesAgo',
    put: 'madeAt <= tenMinutesAgo',
    test: 'packages/storage/src/state/state-store.property',
  },
  {
    name: 'idempotency-records-missing-in-snapshots',
    row: '27, 35: a replica that was built from a snapshot applies a request again',
    file: 'packages/storage/src/state/snapshots/outgoing-snapshot.ts',
    find: 'RANGE_COLUMNS.map(',
    put: 'RANGE_COLUMNS.slice(0, 2).map(',
    test: 'packages/storage/src/state/snapshots/raft-snapshot-store.test',
  },
]
