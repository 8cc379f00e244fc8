// @ts-check

const SCENARIOS = 'packages/simulator/src/scenarios/locks'
const MODIFY = 'packages/ranges/src/apply/apply-modify'

/** @type {readonly import('./mutants.mjs').Mutant[]} */
export const coordinationMutants = [
  {
    name: 'fence-ignored',
    row: 'rule: a write with a fence gets a version below it',
    file: 'packages/ranges/src/commands/write-guard.ts',
    find: 'version >= guard.before',
    put: 'version >= guard.before + 2 ** 50',
    test: MODIFY,
  },
  {
    name: 'commit-without-fence',
    row: 'rule: the step that fixes the version of a transaction carries its fence',
    file: 'packages/ranges/src/apply/apply-transaction.ts',
    find: "step.step === 'stage' || step.step === 'commit'",
    put: "step.step === 'stage'",
    test: MODIFY,
  },
  {
    name: 'increments-of-one-entry-lost',
    row: 'rule: an add reads what its own entry has written',
    file: 'packages/ranges/src/apply/apply-entry.ts',
    find: 'if (written === undefined) return this.#view.modifiedOf(key)',
    put: 'if (written === undefined || written.version > 0) return this.#view.modifiedOf(key)',
    test: MODIFY,
  },
  {
    name: 'counter-outlives-its-end',
    row: 'rule: an add judges expiry at its own version',
    file: `${MODIFY}.ts`,
    find: 'isExpired(stored, version)',
    put: 'isExpired(stored, version - 2)',
    test: MODIFY,
  },
  {
    name: 'sum-taken-for-a-timestamp',
    row: '27: a retry applies again after its session was evicted',
    file: 'packages/router/src/batch.ts',
    find: "last.step === 'add' ? 0",
    put: "last.step === 'touch' ? 0",
    test: 'packages/router/src/router.test',
  },
  {
    name: 'scan-grants-an-ended-entry',
    row: 'rule: the deciding scan has the own entry',
    file: 'packages/coordination/src/lock-queues.ts',
    find: "if (position < 0 || own.hasEnded) return { kind: 'gone' }",
    put: "if (position < 0 || own.hasEnded) return { kind: first === undefined ? 'first' : 'gone' }",
    test: SCENARIOS,
  },
  {
    name: 'watch-grants-an-ended-entry',
    row: 'rule: the deciding watch has not passed the end of the own entry',
    file: 'packages/coordination/src/lock-queues.ts',
    find: 'view.version < own.until',
    put: 'own.until > 0',
    test: SCENARIOS,
  },
  {
    name: 'late-release-frees-a-newer-lock',
    row: 'rule: every change of an entry checks its ticket',
    file: 'packages/coordination/src/lock-entry.ts',
    find: 'while (entry?.ticket === known.ticket &&',
    put: 'while (entry !== undefined &&',
    test: SCENARIOS,
  },
  {
    name: 'break-keeps-the-end-that-it-read',
    row: 'rule: a broken entry outlasts the last renewal',
    file: 'packages/coordination/src/lock-entry.ts',
    find: 'const guard = { ifVersion: entry.version, ttlMs: entry.ttlMs }',
    put: 'const guard = entry.isBroken ? { expiresAt: entry.until } : { ifVersion: entry.version, ttlMs: entry.ttlMs }',
    test: SCENARIOS,
  },
  {
    name: 'release-after-an-unknown-outcome',
    row: 'rule: an entry stays while a fenced write may be in flight',
    file: 'packages/coordination/src/lock-lease.ts',
    find: 'entry.version >= this.#doubtUntil',
    put: 'this.#doubtUntil >= 0',
    test: SCENARIOS,
  },
  {
    name: 'holder-reads-without-a-timestamp',
    row: 'rule: a new holder waits for the writes of the old one',
    file: 'packages/database/src/ordered-calls.ts',
    find: '!staleMs && holdsLock(store.source)',
    put: 'staleMs && holdsLock(store.source)',
    test: 'packages/cordillera/src/library/sessions',
  },
  {
    name: 'renewals-wait-in-the-window',
    row: 'rule: renewals overtake the calls of the application',
    file: 'packages/cordillera/src/library/operation-window.ts',
    find: 'const line = isUrgent ? this.#urgent : this.#waiting',
    put: 'const line = this.#waiting',
    test: 'packages/cordillera/src/library/operation-window',
  },
]
