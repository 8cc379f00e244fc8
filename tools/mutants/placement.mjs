// @ts-check

/**
 * Bugs planted in placement and operators.
 *
 * @type {readonly import('./mutants.mjs').Mutant[]}
 */
export const placementMutants = [
  {
    name: 'snapshots-without-credits',
    row: 'rule: a snapshot does not pile up in the memory of its receiver',
    file: 'packages/replicas/src/snapshots/snapshot-receiver.ts',
    find: 'const CREDITS = 2',
    put: 'const CREDITS = 200',
    test: 'packages/replicas/src/snapshots/snapshots',
  },
  {
    name: 'presplit-of-system-range',
    row: 'rule: the system range never splits',
    file: 'packages/range-operations/src/stored-spans.ts',
    find: 'v.check((key) => key >= SYSTEM_SPAN.end)',
    put: 'v.check(() => true)',
    test: 'packages/simulator/src/scenarios/clients.test',
  },
  {
    name: 'merge-on-momentary-load',
    row: '32: a brief lull merges busy ranges',
    file: 'packages/cluster/src/rules/split-and-merge.ts',
    find: 'a.loadMaxPerSec + b.loadMaxPerSec > coldPerSec(picture.settings)',
    put: 'left.load + right.load > coldPerSec(picture.settings)',
    test: 'packages/cluster/src/rules/decide.test',
  },
  {
    name: 'shed-until-space-returns',
    row: '32: a balanced cluster keeps moving replicas or leaders',
    file: 'packages/cluster/src/rules/shares.ts',
    find: 'soonBytes: roomWith(releasedBytes)',
    put: 'soonBytes: roomWith(0)',
    test: 'packages/cluster/src/rules/disks',
  },
  {
    name: 'balance-without-tolerance',
    row: '32: a balanced cluster keeps moving replicas or leaders',
    file: 'packages/cluster/src/rules/bands.ts',
    find: 'return value < band.low || value > band.high',
    put: 'return value < band.target || value > band.target',
    test: 'packages/cluster/src/rules/decide',
  },
  {
    name: 'blocked-decommission-unexplained',
    row: '33: a blocked decommission hangs without a reason',
    file: 'packages/cluster/src/operators/node-tasks.ts',
    find: "return kind === 'decommission' && verdict === 'blocked' ? detail : undefined",
    put: "return kind === 'decommission' && verdict === 'done' ? detail : undefined",
    test: 'packages/simulator/src/scenarios/placement.test',
  },
  {
    name: 'operator-not-resumed',
    row: 'rule: a new driver finishes or undoes the running operators',
    file: 'packages/cluster/src/operators/operators.ts',
    find: "if (record.state !== 'running' || this.#isClosed",
    put: "if (record.state !== 'done' || this.#isClosed",
    test: 'packages/cluster/src/operators',
  },
  {
    name: 'data-is-not-balanced',
    row: '58: a new node gets nothing',
    file: 'packages/cluster/src/rules/shares.ts',
    find: ' + this.gainForData(range, from, to)',
    put: '',
    test: 'packages/cluster/src/rules/disks',
  },
  {
    name: 'link-is-no-limit',
    row: '58: a new node gets nothing',
    file: 'packages/cluster/src/rules/projection.ts',
    find: "return limits.length > 0 ? limits : ['cpu']",
    put: "return ['cpu']",
    test: 'packages/cluster/src/rules/bottlenecks',
  },
  {
    name: 'noise-moves-leaders',
    row: '32: a balanced cluster keeps moving replicas or leaders',
    file: 'packages/cluster/src/rules/steady-loads.ts',
    find: 'const JUMP_FACTOR = 2',
    put: 'const JUMP_FACTOR = 1',
    test: 'packages/cluster/src/rules/bottlenecks',
  },
]
