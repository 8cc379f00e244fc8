import type { Mutant } from './mutant.ts'

const test = 'packages/simulation-tests/src/scenarios/direct-reads'
const inReader = { file: 'packages/replicas/src/reads/sync-local-reader.ts', test }
const inBudget = {
  row: 'rule: no loop of reads starves the event loop',
  file: 'packages/cordillera/src/library/turn-budget.ts',
  test: 'packages/cordillera/src/library/direct-reads',
}
const slowDisk = { row: 'rule: a direct read does not wait for the disk', title: 'leaves a slow disk' }

/** See "Direct reads" in `timestamp-order.ts`. The checks of a plain get are in `multi-range-gets.ts`. */
export const directReadMutants: readonly Mutant[] = [
  {
    name: 'oracle-with-peers-issues-directly',
    row: 'rule: a quorum confirms the leader after the read began (timestamp rule 5)',
    file: 'packages/replicas/src/replica.ts',
    find: 'this.isReadyLeader && this.core.isConfirmedBy(0, 0)',
    put: 'this.isReadyLeader',
    test,
    title: 'end when the node gets peers',
  },
  {
    name: 'direct-timestamp-overtakes-a-request',
    row: 'rule: no reader starves a writer',
    file: 'packages/timestamps/src/timestamp-client.ts',
    find: 'this.#inFlight.length > 0 || this.#isLeaving || this.#isClosed',
    put: 'this.#isLeaving || this.#isClosed',
    test: 'packages/timestamps/src/timestamp-client',
    title: 'never overtakes a request',
  },
  {
    name: 'direct-snapshot-holds-nothing',
    row: 'rule: an open snapshot holds the safe point',
    file: 'packages/timestamps/src/read-snapshot-tracker.ts',
    find: 'if (at > 0) this.openNew(at, Object.freeze(spans))',
    put: '',
    test,
    title: 'holds the safe point',
  },
  {
    name: 'direct-get-expires-by-an-old-timestamp',
    row: 'rule: only a read at a fresh timestamp finds a value expired',
    find: 'at || this.#deps.timestamps.tryIssue(1)',
    put: 'at || this.#deps.timestamps.newestKnown',
    title: 'judges an expiry',
    ...inReader,
  },
  {
    name: 'direct-scan-ends-with-its-range',
    row: 'rule: a scan reads all ranges of its span',
    find: 'start === plan.start && end === plan.end',
    put: 'true',
    title: 'goes on after the end',
    ...inReader,
  },
  {
    name: 'direct-get-at-a-snapshot-waits-for-the-disk',
    find: 'shared.stateStore.mayWaitFor(key, at)',
    put: 'false',
    ...slowDisk,
    ...inReader,
  },
  {
    name: 'direct-get-waits-for-the-disk',
    file: 'packages/replicas/src/reads/multi-range-get-handler.ts',
    find: ' || stateStore.mayWaitFor(key, 0)',
    put: '',
    test,
    ...slowDisk,
  },
  {
    name: 'results-never-wait',
    find: '? this.nextTurn : undefined',
    put: '? undefined : undefined',
    ...inBudget,
    test: 'packages/cordillera/src/library/turn-budget',
  },
  { name: 'burst-reads-in-one-turn', find: 'return !this.#isSpent', put: 'return true', title: 'a burst', ...inBudget },
]
