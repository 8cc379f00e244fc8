import type { Mutant } from './mutant.ts'

const row = 'rule: a stale read has every write from before its bound'
const file = 'packages/replicas/src/reads/replica-read-handler.ts'
const test = 'packages/simulation-tests/src/scenarios/stale-reads'

export const staleReadMutants: readonly Mutant[] = [
  {
    name: 'stale-read-ignores-its-bound',
    row,
    file,
    find: 'this.#completeAtMs < staleMs',
    put: 'this.#completeAtMs < 60_000 + staleMs',
    test: 'packages/simulation-tests/src/scenarios/stale-reads',
    title: 'until the bound has passed',
    profile: 'network',
  },
  { name: 'stale-read-ignores-sleep', row, file, find: 'shared.clock.upMs()', put: 'shared.clock.now()', test },
  {
    name: 'stale-read-ignores-intents',
    row,
    file,
    find: ' && !isChanging(state.metadata.transactions, request.keys)',
    put: ' && state !== undefined',
    test,
  },
]
