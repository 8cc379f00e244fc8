import type { Mutant } from './mutant.ts'

const spares = { file: 'packages/replicas/src/write-proposer.ts', test: 'packages/replicas/src/write-proposer' }
const client = {
  file: 'packages/timestamps/src/timestamp-client.ts',
  test: 'packages/timestamps/src/timestamp-client',
}
const oracle = {
  row: 'rule: no timestamp leaves the oracle before its time',
  file: 'packages/timestamps/src/timestamp-oracle.ts',
  test: 'packages/timestamps/src/timestamp-oracle',
}

export const roundTripMutants: readonly Mutant[] = [
  {
    name: 'local-timestamp-below-a-read',
    row: 'rule: a write beside the oracle obeys timestamp rules 2 and 3',
    find: 'first === 0 || !order.admits(first, core.term, core.term)',
    put: 'first === 0',
    ...spares,
  },
  {
    name: 'local-timestamp-overtakes-a-write',
    row: 'rule: a write beside the oracle overtakes no waiting write',
    find: '!this.isEmpty || this.#isThrottled',
    put: 'this.#isThrottled',
    ...spares,
  },
  {
    name: 'local-timestamp-ignores-the-throttle',
    row: 'rule: a write beside the oracle waits while the memtable is full',
    find: '!this.isEmpty || this.#isThrottled',
    put: '!this.isEmpty',
    ...spares,
  },
  {
    name: 'local-timestamps-go-unreported',
    row: 'rule: the safe point keeps pace with the writes beside the oracle',
    find: 'this.#needsRequest = true\n    this.#checkTimer ??=',
    put: 'this.#checkTimer ??=',
    ...client,
  },
  {
    name: 'spare-below-a-lock-step',
    row: 'rule: a spare timestamp is above all lock steps of its transaction',
    find: 'first <= bounds.above || ',
    put: '',
    ...spares,
  },
  {
    name: 'spare-below-sent-after',
    row: 'rule: a spare timestamp is above the sentAfter of its block',
    file: 'packages/ranges/src/commands/write-block.ts',
    find: 'let above = sentAfter',
    put: 'let above = 0',
    test: spares.test,
  },
  {
    name: 'spare-from-before-a-merge',
    row: 'rule: a spare timestamp was requested in the epoch of its commit',
    find: ' || claim.epochVersion !== bounds.epochVersion',
    put: '',
    ...spares,
  },
  {
    name: 'spare-of-an-earlier-term',
    row: 'rule: a spare timestamp obeys timestamp rules 1 to 3',
    find: 'if (!order.admits(first, claim.term, core.term)) return false',
    put: 'if (!order.admits(first, core.term, core.term)) return false',
    ...spares,
  },
  {
    name: 'spare-for-a-put',
    row: 'rule: only commits use spare timestamps',
    file: 'packages/ranges/src/commands/write-block.ts',
    find: '!isCommitTag(block[start]!)) return undefined',
    put: '!isCommitTag(block[start]!)) continue',
    test: spares.test,
  },
  {
    name: 'commit-names-one-lock-step',
    row: 'rule: a commit names the newest of all its lock steps',
    file: 'packages/router/src/commit/two-phase-commit-attempt.ts',
    find: 'lockedAt = Math.max(this.#lockedAt, outcome.version)',
    put: 'lockedAt ||= outcome.version',
    test: 'packages/router/src/commit/transaction-coordinator',
  },
  {
    name: 'later-claim-overtakes',
    row: 'rule: the blocks of a rejected claim keep their place',
    find: 'this.#claims.splice(at).flatMap',
    put: 'this.#claims.splice(at, 1).flatMap',
    ...spares,
  },
  {
    name: 'timestamps-of-another-request',
    row: 'rule: a waiter uses only the reply to its own request',
    find: 'attempt.reply = reply',
    put: 'this.#inFlight[0]!.reply = reply',
    ...client,
  },
  {
    name: 'timestamps-sent-early',
    find: 'if (waitMs > 0) this.#deps.clock.after',
    put: 'if (waitMs > 1_000) this.#deps.clock.after',
    ...oracle,
  },
  {
    name: 'new-oracle-skips-reserved-time',
    find: 'waitMs > 1 && ',
    put: 'false && ',
    ...oracle,
  },
  {
    name: 'new-oracle-skips-a-long-reserve',
    find: 'waitMs <= SPAN_MS_MAX',
    put: 'waitMs <= 10_000',
    ...oracle,
  },
  {
    name: 'paused-read-expires-early',
    row: "rule: a read during the oracle's pause waits for the expiries that it would see",
    file: 'packages/replicas/src/reads/replica-read-handler.ts',
    find: 'pause.until(Math.min(expiry, pause.bound))',
    put: 'expiry',
    test: 'packages/cordillera/src/library/pause-after-crash',
  },
  {
    name: 'pause-outlasts-its-bound',
    row: "rule: reads use the oracle's stored bound only until its time has come",
    file: 'packages/timestamps/src/timestamp-oracle.ts',
    find: 'waiting.pause.now() >= waiting.pause.bound',
    put: 'false',
    test: oracle.test,
  },
  {
    name: 'timestamps-piggybacked-early',
    find: 'waitMsOf(state, count) > 0 ? 0 : this.#take',
    put: 'this.#take',
    ...oracle,
  },
]
