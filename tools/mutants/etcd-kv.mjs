// @ts-check

const SCENARIOS = 'packages/simulator/src/scenarios/etcd-kv'

/** @type {readonly import('./mutants.mjs').Mutant[]} */
export const etcdKvMutants = [
  {
    name: 'etcd-read-after-commit',
    row: 'rule: a branch reads the revision just before its commit',
    file: 'packages/etcd/src/kv/txn-attempt.ts',
    find: 'sourceAt(revision - 1)',
    put: 'sourceAt(view.at)',
    test: SCENARIOS,
  },
  {
    name: 'etcd-stale-lease-index',
    row: 'rule: a put takes its key out of the index of the old lease',
    file: 'packages/etcd/src/kv/txn-attempt.ts',
    find: 'if (old.lease !== 0n) writes',
    put: 'if (old.lease !== 0n && lease !== 0n) writes',
    test: SCENARIOS,
  },
  {
    name: 'etcd-nested-txn-unchecked',
    row: 'rule: a Txn needs the grants for all its branches',
    file: 'packages/etcd/src/kv/check-request.ts',
    find: 'requireGrants(op.requestTxn, caller)',
    put: 'requireGrants(op.requestTxn, { login: undefined })',
    test: SCENARIOS,
  },
  {
    name: 'etcd-committed-write-refused',
    row: 'rule: a refusal means that nothing was written',
    file: 'packages/etcd/src/kv/kv.ts',
    find: 'call.withMemory(outcome).catch(failAfterCommit)',
    put: 'call.withMemory(outcome)',
    test: SCENARIOS,
  },
  {
    name: 'etcd-list-admitted-as-a-get',
    row: 'rule: the queue of scans admits a Txn that lists keys',
    file: 'packages/etcd/src/kv/kv.ts',
    find: 'storedKey(range.key) : spanOf(range)',
    put: 'storedKey(range.key) : storedKey(range.key)',
    test: SCENARIOS,
  },
  {
    name: 'etcd-history-never-advances',
    row: 'rule: old revisions expire in a slow cluster',
    file: 'packages/etcd/src/history.ts',
    find: 'ADVANCE_MS = 30_000',
    put: 'ADVANCE_MS = 2_000',
    test: 'packages/simulator/src/scenarios/etcd-leases',
  },
  {
    name: 'lost-range-takes-the-room',
    row: 'rule: calls for lost ranges do not count against healthy ones',
    file: 'packages/router/src/admission.ts',
    find: 'Math.min(1, lost.operations / operationsMax)',
    put: '0',
    test: 'packages/router/src/admission',
    title: 'a flood for',
  },
  {
    name: 'parts-count-as-calls',
    row: 'rule: the reads of a call take no room from other calls',
    file: 'packages/router/src/router.ts',
    find: 'this.admission.beginPart(done, true)',
    put: 'done',
    test: 'packages/router/src/admission',
    title: 'the parts of a call',
  },
  {
    name: 'lost-range-stops-the-reaper',
    row: 'rule: a revocation that waits for a lost range gives up its turn',
    file: 'packages/etcd/src/lease/reaper.ts',
    find: 'router.stats.operationsLeaderless > 0',
    put: 'false',
    test: 'packages/simulator/src/scenarios/etcd-leases',
    title: 'wait for a lost range',
  },
]
