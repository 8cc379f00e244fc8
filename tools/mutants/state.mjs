// @ts-check

/**
 * Bugs planted in the state database, mostly in its detection of damaged data.
 *
 * @type {readonly import('./mutants.mjs').Mutant[]}
 */
export const stateMutants = [
  {
    name: 'expiry-row-is-deleted-unchecked',
    row: 'rule: every expiring value keeps its index row',
    file: 'packages/storage/src/state/expiry-index.ts',
    find: 'isStale && this.delete(',
    put: 'this.delete(',
    test: 'packages/storage/src/state/state-store.test.ts',
  },
  {
    name: 'dead-span-hides-a-later-put',
    row: 'rule: a put ends the dead span that scans skip',
    file: 'packages/storage/src/state/memtable/memtables.ts',
    find: 'this.#deadSpans.onWrites(descriptor, writes)',
    put: '',
    test: 'packages/storage/src/state/scan.test.ts',
  },
  {
    name: 'dead-span-hides-a-newer-row',
    row: 'rule: a dead span has no key that a later snapshot sees',
    file: 'packages/storage/src/state/scan.ts',
    find: ' && !newest.hasNewerRows',
    put: '',
    test: 'packages/storage/src/state/scan.test.ts',
  },
  {
    name: 'value-checksum-not-checked',
    row: 'rule: a read returns the written value or fails',
    file: 'packages/storage/src/state/engine/row-checksum.ts',
    find: '=== (checksumOf(key, value) | 0) ? value : undefined',
    put: '=== (checksumOf(key, value) | 0) || key !== undefined ? value : undefined',
    test: 'packages/storage/src/state/engine/checked-engine.test.ts',
  },
  {
    name: 'missing-flush-not-noticed',
    row: 'rule: opening the state database detects lost writes',
    file: 'packages/storage/src/state/engine/checked-engine.ts',
    find: 'if (found < expected && !acceptsLoss) {',
    put: 'if (found < expected && !acceptsLoss && last < 0) {',
    test: 'packages/simulator/src/scenarios/damaged-state.test.ts',
  },
  {
    name: 'outdated-state-taken',
    row: 'rule: a replica whose log is compacted past its state does not participate',
    file: 'packages/replicas/src/open-raft-group.ts',
    find: 'return log.compactedIndex > state.appliedIndex',
    put: 'return log.compactedIndex > state.appliedIndex + 2 ** 40',
    test: 'packages/replicas/src/open-raft-group.test.ts',
  },
  {
    name: 'damaged-table-opened',
    row: 'rule: tables are verified before LevelDB reads them',
    file: 'packages/runtime/src/leveldb/leveldb-files.ts',
    find: 'const isIntact = check(offset, bytes)',
    put: 'const isIntact = true',
    test: 'packages/runtime/src/leveldb/verify-tables.test.ts',
  },
  {
    name: 'changed-table-trusted',
    row: 'rule: a start verifies a table whose file has changed',
    file: 'packages/runtime/src/leveldb/table-verifier.ts',
    find: 'check?.stamp === stamp',
    put: 'check !== undefined',
    test: 'packages/runtime/src/leveldb/table-verifier.test.ts',
  },
  {
    name: 'compacted-damage-forgotten',
    row: 'rule: a compaction does not hide damage that was found',
    file: 'packages/runtime/src/leveldb/table-verifier.ts',
    find: 'if (!tables.some((table) => table.number === number))',
    put: 'if (false)',
    test: 'packages/runtime/src/leveldb/table-verifier.test.ts',
  },
  {
    name: 'lost-key-read-as-missing',
    row: 'rule: a key that was lost to damage is not reported as absent',
    file: 'packages/storage/src/state/engine/checked-engine.ts',
    find: 'if (this.#isLost(key, key)) throw lostKeys(key)',
    put: '',
    test: 'packages/cordillera/src/library/damaged-directory.test.ts',
  },
  {
    name: 'lost-state-made-anew',
    row: 'rule: a lost state database is never silently replaced by an empty one',
    file: 'packages/node/src/store/open-state.ts',
    find: 'if (!state.isEmpty || roster.replicas.length === 0)',
    put: 'if (!state.isEmpty || roster.replicas.length >= 0)',
    test: 'packages/simulator/src/scenarios/damaged-state.test.ts',
  },
]
