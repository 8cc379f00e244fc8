// @ts-check

/** @type {readonly import('./mutants.mjs').Mutant[]} */
export const etcdMutants = [
  {
    name: 'renewal-keeps-countdown',
    row: 'rule: the reaper restarts the countdown of a lease at each renewal',
    file: 'packages/etcd/src/lease/reaper.ts',
    find: 'if (known?.renewedAt === row.version) return known',
    put: 'if (known !== undefined) return { ...known, renewedAt: row.version, ttl: 0 }',
    test: 'packages/simulator/src/scenarios/etcd-leases',
    title: 'every gateway knows the time',
    profile: 'etcd',
  },
  {
    name: 'previous-value-from-snapshot',
    row: 'rule: the previous value of an event includes the earlier events of its message',
    file: 'packages/etcd/src/watch/events.ts',
    find: 'latest.set(key, kv)',
    put: 'if (kv.version === 1) latest.set(key, kv)',
    test: 'packages/etcd/src/watch/events',
    profile: 'etcd',
  },
  {
    name: 'bookmark-covers-event',
    row: 'rule: a bookmark begins at the last event of its watch',
    file: 'packages/etcd/src/watch/watcher.ts',
    find: 'this.#quietSince = last',
    put: '',
    test: 'packages/simulator/src/scenarios/etcd-history',
    title: 'no other skips an event',
  },
  {
    name: 'etcd-txn-not-serializable',
    row: 'rule: the comparisons and leases of an etcd transaction still hold at its commit',
    file: 'packages/etcd/src/store.ts',
    find: "runTransaction(host, 'serializable', act)",
    put: "runTransaction(host, 'snapshot', act)",
    test: 'packages/simulator/src/scenarios/etcd-leases',
    title: 'ends just before the commit',
    profile: 'etcd',
  },
  {
    name: 'reaper-overrides-renewal',
    row: 'rule: a renewal that the reaper has not seen yet saves its lease',
    file: 'packages/etcd/src/lease/reaper.ts',
    find: 'renewedAt === seenAt',
    put: 'renewedAt >= seenAt',
    test: 'packages/simulator/src/scenarios/etcd-leases',
    title: 'has not seen',
  },
]
