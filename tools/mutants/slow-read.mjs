// @ts-check

/** @type {readonly import('./mutants.mjs').Mutant[]} */
export const slowReadMutants = [
  {
    name: 'slow-read-misses-a-flush',
    row: 'rule: the snapshot of slow reads has every finished batch',
    file: 'packages/storage/src/state/engine/checked-engine.ts',
    find: '.finally(() => this.#retireShared())',
    put: '',
    profile: 'calm',
    seed: 2,
  },
  {
    name: 'slow-flush-drops-history',
    row: 'rule: a flush saves the old versions that it reads asynchronously',
    file: 'packages/storage/src/state/flush/flusher.ts',
    find: "part.unread[isDeleted ? 'deleted' : 'overwritten'].push([key, supersededAt])",
    put: 'void isDeleted',
    test: 'packages/storage/src/state/slow-reads',
  },
  {
    name: 'slow-read-goes-back',
    row: 'rule: a slow read never sees less than an earlier read',
    file: 'packages/storage/src/state/engine/checked-engine.ts',
    find: 'if (this.#shared !== undefined) this.#retireShared()',
    put: '',
    test: 'packages/storage/src/state/slow-reads',
  },
]
