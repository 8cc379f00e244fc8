// @ts-check

/**
 * Of nodes that come, go and are looked for, of what moves for them, and of who sees to it.
 *
 * @type {readonly import('./mutants.mjs').Mutant[]}
 */
export const placementMutants = [
  {
    name: 'snapshots-without-credits',
    row: '31: heartbeats wait behind all of a snapshot',
    file: 'packages/replicas/src/snapshots/snapshot-receiver.ts',
    find: 'const CREDITS = 2',
    put: 'const CREDITS = 200',
    test: 'packages/simulator/src/scenarios/snapshot-transfer',
  },
  {
    name: 'merges-by-the-load-of-a-moment',
    row: '32: a slowdown merges ranges into hotspots',
    file: 'packages/cluster/src/rules/split-and-merge.ts',
    find: 'a.loadMaxPerSec + b.loadMaxPerSec > coldPerSec(picture.settings)',
    put: 'left.load + right.load > coldPerSec(picture.settings)',
    test: 'packages/cluster/src/rules/decide.test',
  },
  {
    name: 'balance-without-tolerance',
    row: '32: a balanced cluster moves on',
    file: 'packages/cluster/src/rules/bands.ts',
    find: 'return value < band.low || value > band.high',
    put: 'return value < band.mean || value > band.mean',
    test: 'packages/cluster/src/rules/decide',
  },
  {
    name: 'obstacle-untold',
    row: '33: a decommission that can go on no more hangs without a reason',
    file: 'packages/cluster/src/node-tasks.ts',
    find: "return kind === 'decommission' && verdict === 'blocked' ? detail : undefined",
    put: "return kind === 'decommission' && verdict === 'done' ? detail : undefined",
    test: 'packages/simulator/src/scenarios/placement.test',
  },
  {
    name: 'operator-left-lying',
    row: 'rule: what was begun is finished or undone, whoever places ranges',
    file: 'packages/cluster/src/operators.ts',
    find: "if (record?.state !== 'running' || this.#isClosed",
    put: "if (record?.state !== 'done' || this.#isClosed",
    test: 'packages/cluster/src/operators',
  },
]
