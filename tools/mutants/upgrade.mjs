// @ts-check

/** @type {readonly import('./mutants.mjs').Mutant[]} */
export const upgradeMutants = [
  {
    name: 'old-node-reads-new-bytes',
    row: 'rule: a release reads no frame of a later protocol',
    file: 'packages/rpc/src/link-protocol.ts',
    find: "this.#own.release.newest) return 'too-old'",
    put: "this.#own.release.newest) return 'read'",
    profile: 'upgrade',
    seed: 5,
  },
  {
    name: 'stored-before-raising',
    row: 'rule: a directory holds nothing newer than its identity file says',
    file: 'packages/rpc/src/link-protocol.ts',
    find: "if (isAhead) return 'raise-first'",
    put: "if (isAhead) return 'read'",
    profile: 'upgrade',
    seed: 4,
  },
  {
    name: 'finalized-too-early',
    row: 'rule: finalizing waits for every running node',
    file: 'packages/cluster/src/upgrades/upgrade-rules.ts',
    find: 'const next = Math.min(',
    put: 'const next = Math.max(',
    profile: 'upgrade',
    seed: 5,
  },
  {
    name: 'block-read-by-the-wrong-number',
    row: 'rule: a write block is read by its own protocol',
    file: 'packages/ranges/src/commands/write-block.ts',
    find: 'reader.stamp()',
    put: 'reader.skip(1)',
    profile: 'upgrade',
  },
]
