import type { Mutant } from './mutant.js'

export const accessMutants: readonly Mutant[] = [
  {
    name: 'span-checked-by-its-start',
    row: 'rule: a grant covers every key of a span',
    file: 'packages/ranges/src/access/access-grants.ts',
    find: '(end ?? NO_END) <= granted.end',
    put: 'start < granted.end',
    test: 'packages/ranges/src/access/access-grants',
  },
  {
    name: 'batch-checked-by-its-first-key',
    row: 'rule: a node checks every key in a transaction step',
    file: 'packages/node/src/clients/client-permissions.ts',
    find: 'return step.mutations.every(mayApply)',
    put: "return login.admits('write', key)",
    test: 'packages/node/src/clients/client-permissions',
  },
]
