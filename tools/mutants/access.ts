import type { Mutant } from './mutant.ts'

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
    name: 'outdated-users-are-trusted',
    row: 'rule: a node trusts its list of users for a bounded time',
    file: 'packages/placement/src/access/access-control-table.ts',
    find: 'authenticator.isOutdated = true',
    put: '',
    test: 'packages/simulation-tests/src/scenarios/outdated-users',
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
