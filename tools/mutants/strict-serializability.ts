import type { Mutant } from './mutant.ts'

const waits = {
  row: 'rule: a get waits for the writes of its key (timestamp rules 4 and 6)',
  file: 'packages/replicas/src/write-proposer.ts',
  test: 'packages/replicas/src/reads/ordered-gets',
}
const piggybacked = {
  row: 'rule: a write that a get has missed takes a new timestamp (timestamp rule 7)',
  file: 'packages/replicas/src/write-proposer.ts',
  test: 'packages/replicas/src/piggybacked-timestamps',
}
const expiry = {
  row: 'rule: a transaction commits before the values in its conditions expire',
  test: 'packages/simulation-tests/src/scenarios/strict-serializability',
}
const reads = 'packages/replicas/src/reads/replica-read-handler.ts'

export const strictSerializabilityMutants: readonly Mutant[] = [
  {
    name: 'snapshot-joins-a-sent-request',
    row: 'rule: snapshots share only a timestamp that was requested after they began',
    file: 'packages/timestamps/src/read-snapshot-tracker.ts',
    find: 'if (this.#sharing === answers) this.#sharing = undefined',
    put: 'answers.push(() => (this.#sharing = undefined))',
    test: 'packages/timestamps/src/timestamp-client',
  },
  {
    name: 'get-ignores-writes-in-flight',
    row: waits.row,
    file: reads,
    find: 'onGet(key)\n      this.#enqueueAfterClaims(request, reply)',
    put: 'onGet(key)\nthis.#enqueue(request, reply, 0)',
    test: 'packages/replicas/src/reads/ordered-gets',
    profile: 'calm',
  },
  {
    name: 'get-ignores-claimed-writes',
    find: 'if (claim.mayWrite(key)) return true',
    put: 'if (claim.mayWrite(key)) break',
    ...waits,
  },
  {
    name: 'get-ignores-proposed-writes',
    find: 'return this.#replica.proposals.lastWriteOf(key) > 0',
    put: 'return false',
    ...waits,
  },
  {
    name: 'get-ignores-lock-steps',
    ...waits,
    file: 'packages/ranges/src/commands/write-block.ts',
    find: "keys.push(key)\n    else if ('mutations' in step)",
    put: "keys.push(key)\n    else if (step.step === 'group')",
  },
  {
    name: 'get-waits-only-for-the-timestamp',
    ...waits,
    file: reads,
    find: 'return\n      this.#enqueue(request, reply, this.#lastEarlyWrite(request))',
    put: 'return\nthis.#enqueue(request, reply, 0)',
  },
  {
    name: 'get-waits-beside-a-hot-key',
    row: 'rule: a get of a key that nobody is writing does not wait',
    file: 'packages/router/src/dispatch/request-dispatcher.ts',
    find: 'if (this.#isPlainGet(route, key)) {',
    put: 'if (deadlineMs < 0) {',
    test: 'packages/simulation-tests/src/scenarios/round-trips',
  },
  {
    name: 'piggybacked-write-ignores-gets',
    find: ' && !this.#mayBeMissed(block, first)',
    put: '',
    ...piggybacked,
  },
  {
    name: 'gets-forgotten-at-the-reply',
    find: 'this.#passedReads = claim.madeAt',
    put: 'this.#passedReads = this.#lastGet',
    ...piggybacked,
  },
  {
    name: 'get-judges-the-expiry-of-an-intent',
    row: 'rule: only a read at a timestamp finds a value expired',
    file: reads,
    find: 'seenThrough(relevant, outcomes, request.at)',
    put: 'seenThrough(relevant, outcomes, outcomes.at)',
    test: 'packages/replicas/src/reads/locked-reads',
  },
  {
    name: 'lock-ignores-expiry',
    file: 'packages/ranges/src/apply/apply-transaction.ts',
    find: 'if (holdsUntil < before) return',
    put: 'if (holdsUntil < 0) return',
    ...expiry,
  },
  {
    name: 'commit-after-expiry',
    file: 'packages/router/src/commit/two-phase-commit-attempt.ts',
    find: '? { until: this.#expiresAt } : write.fence',
    put: '? undefined : write.fence',
    ...expiry,
  },
]
