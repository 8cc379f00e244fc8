import type { Mutant } from './mutant.ts'

export const upgradeMutants: readonly Mutant[] = [
  {
    name: 'old-node-reads-new-bytes',
    row: 'rule: a release reads no frame of a later protocol',
    file: 'packages/rpc/src/protocol-negotiator.ts',
    find: "this.#own.release.newest) return 'too-old'",
    put: "this.#own.release.newest) return 'read'",
    test: 'packages/rpc/src/protocol-negotiator',
    profile: 'upgrade',
  },
  {
    name: 'stored-before-raising',
    row: 'rule: a directory holds nothing newer than its identity file says',
    file: 'packages/rpc/src/protocol-negotiator.ts',
    find: "if (isAhead) return 'raise-first'",
    put: "if (isAhead) return 'read'",
    test: 'packages/rpc/src/protocol-negotiator',
    profile: 'upgrade',
  },
  {
    name: 'finalized-too-early',
    row: 'rule: finalizing waits for every running node',
    file: 'packages/placement/src/upgrades/upgrade-rules.ts',
    find: 'const next = Math.min(',
    put: 'const next = Math.max(',
    test: 'packages/placement/src/upgrades/upgrade-rules',
    profile: 'upgrade',
  },
  {
    name: 'block-read-by-the-wrong-number',
    row: 'rule: a write block is read by its own protocol',
    file: 'packages/ranges/src/commands/write-block.ts',
    find: 'reader.stamp()',
    put: 'reader.skip(1)',
    test: 'packages/ranges/src/apply/apply-entry',
    title: 'is read by its own protocol',
    profile: 'upgrade',
  },
]
