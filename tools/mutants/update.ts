import type { Mutant } from './mutant.ts'

const UPDATES = 'packages/database/src/updates/'

export const updateMutants: readonly Mutant[] = [
  {
    name: 'update-without-condition',
    row: 'rule: an update writes only if its key still has the version that it read',
    file: `${UPDATES}read-modify-write-round.ts`,
    find: 'ifVersion: mutation.key === key ? ifVersion : undefined,',
    put: 'ifVersion: undefined,',
    test: UPDATES,
  },
  {
    name: 'update-drops-an-add',
    row: "rule: the add of a hook stays an add in an update's write",
    file: `${UPDATES}read-modify-write-round.ts`,
    find: 'by: mutation.by,',
    put: '',
    test: 'packages/cordillera/src/library/batch-adds',
  },
  {
    name: 'update-reports-a-later-result',
    row: 'rule: the version that an update reports belongs to its own result',
    file: `${UPDATES}key-update-queues.ts`,
    find: 'if (call.update.reportsVersion) break',
    put: '',
    test: UPDATES,
  },
  {
    name: 'update-repeated-after-unknown-outcome',
    row: 'rule: an update that may have been written is not repeated',
    file: `${UPDATES}key-update-queues.ts`,
    find: "if (hasCode(error, 'OUTCOME_UNKNOWN')) return isWriter",
    put: "if (hasCode(error, 'OUTCOME_UNKNOWN')) return () => false",
    test: UPDATES,
  },
]
