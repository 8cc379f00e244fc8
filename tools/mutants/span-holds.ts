import type { Mutant } from './mutant.ts'

const refused = {
  row: 'rule: a read below the safe point of any of its keys is refused',
  file: 'packages/replicas/src/reads/read-executor.ts',
  test: 'packages/replicas/src/timestamps.test',
  title: 'outside a held span',
}
const kept = {
  row: 'rule: a store keeps the old versions of a held span',
  test: 'packages/storage/src/state/mvcc-history.test',
  title: 'alone keeps old versions',
}
const steps = {
  row: 'rule: the safe point never passes a hold, and never goes back',
  file: 'packages/ranges/src/data/safe-point.ts',
  test: 'packages/ranges/src/data/safe-point.property',
}

export const spanHoldMutants: readonly Mutant[] = [
  { name: 'scan-leaves-its-held-span', ...refused, find: 'safePoint.highestIn(', put: 'safePoint.lowestIn(' },
  { name: 'read-needs-one-held-key', ...refused, find: 'request.keys.some(', put: 'request.keys.every(' },
  {
    name: 'scan-outlives-its-hold',
    ...refused,
    find: 'isBelowSafePoint(request, this.#replica.shared.stateStore)',
    put: 'request.at < 0',
  },
  {
    name: 'memtable-ignores-holds',
    ...kept,
    file: 'packages/storage/src/state/memtable/memtable.ts',
    find: 'this.#overwrite(slot, newest, oldest)',
    put: 'this.#overwrite(slot, newest, safePoint.highest)',
  },
  {
    name: 'flush-ignores-holds',
    ...kept,
    file: 'packages/storage/src/state/flush/memtable-flusher.ts',
    find: 'if (version > safePoint.lowest)',
    put: 'if (version > safePoint.highest)',
  },
  {
    name: 'sweep-ignores-holds',
    ...kept,
    file: 'packages/storage/src/state/mvcc-history.ts',
    find: 'safePoint.at(keyOfHistory(key))',
    put: 'safePoint.highest',
  },
  {
    name: 'raft-snapshot-leaves-the-safe-point',
    row: 'rule: a Raft snapshot brings the safe point of its sender',
    file: 'packages/storage/src/state/snapshots/raft-snapshot-store.ts',
    find: 'catalog.safePoint.max(head.safePoint)',
    put: 'catalog.safePoint',
    test: 'packages/storage/src/state/snapshots/raft-snapshot-store.test',
    title: 'brings the safe point of each key',
  },
  {
    name: 'cursor-loses-its-hold-to-another-scan',
    row: 'rule: a cursor stays readable while it is idle',
    file: 'packages/timestamps/src/read-snapshot-tracker.ts',
    find: 'if (!mayResume) return',
    put: 'if (!mayResume || uses.length > 0) return',
    test: 'packages/timestamps/src/timestamp-client.test',
    title: 'another scan at that timestamp',
  },
  {
    name: 'clear-releases-unread-ranges',
    row: 'rule: a clear holds every key that it has yet to read',
    file: 'packages/database/src/calls/clear-span.ts',
    find: 'plan.held.length, unstarted, ',
    put: 'plan.held.length, ',
    test: 'packages/database/src/calls/clear-span.test',
  },
  { name: 'merged-holds-take-the-higher', ...steps, find: 'this.lowestIn(step)', put: 'this.highestIn(step)' },
  { name: 'crowded-safe-point-passes-a-hold', ...steps, find: 'other.lowestIn(step)', put: 'other.highestIn(step)' },
]
