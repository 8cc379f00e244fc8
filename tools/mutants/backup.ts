import type { Mutant } from './mutant.js'

export const backupMutants: readonly Mutant[] = [
  {
    name: 'restore-keeps-foreign-watches',
    row: "rule: a restore of another database's backup ends the watches of its keys",
    file: 'packages/backup/src/restore.ts',
    find: 'if (!isDryRun) await this.#resetHistory()',
    put: '',
    test: 'packages/simulator/src/scenarios/backups',
  },
  {
    name: 'log-jumps-over-a-hole',
    row: 'rule: a base restores only as far as its log is unbroken',
    file: 'packages/backup/src/log.ts',
    find: 'if (segment.after > chain.reached) break',
    put: '',
    test: 'packages/backup/src/follow',
  },
  {
    name: 'base-restores-before-its-last-page',
    row: 'rule: a base restores nothing before its newest snapshot',
    file: 'packages/backup/src/create.ts',
    find: 'to = Math.max(to, read)',
    put: 'to = Math.min(to, read)',
    test: 'packages/backup/src/follow',
  },
  {
    name: 'log-misses-renewals',
    row: 'rule: a log has every change, also a touch',
    file: 'packages/backup/src/follow.ts',
    find: 'renewals: true',
    put: 'renewals: false',
    test: 'packages/backup/src/follow',
  },
  {
    name: 'backup-reads-many-snapshots',
    row: 'rule: a backup has one version',
    file: 'packages/backup/src/create.ts',
    find: 'at: isBase ? undefined : version',
    put: 'at: undefined',
    test: 'packages/backup/src/create',
  },
  {
    name: 'watch-resumes-in-a-lost-history',
    row: 'rule: a watch never resumes at a version that the database did not have',
    file: 'packages/watch/src/feeds/change-feed.ts',
    find: 'this.#lostHistory.check(since)',
    put: '',
    test: 'packages/simulator/src/scenarios/old-copies',
  },
]
