import { expect, test } from 'vitest'
import { namesOf } from '../support/flags.ts'
import { isMetering } from './metering.ts'
import {
  newRecord,
  RECORDS_MIN,
  type Store,
  type UserRecord,
  WORKLOADS,
  type WorkloadName,
  Workloads,
} from './workloads.ts'

/** Runs a workload on a map. A racy store lets other calls run between its read and its write. */
async function runOnMap(name: WorkloadName, { isRacy = false } = {}) {
  const records = new Map<string, UserRecord>()
  const accounts = new Map<string, number>()
  const reads: string[] = []
  let sorted: string[]
  const store: Store = {
    loadRecords: (entries) => entries.map((entry) => records.set(...entry)),
    loadAccounts: (entries) => entries.map((entry) => accounts.set(...entry)),
    afterLoad: () => (sorted = [...records.keys()].sort()),
    async read(key) {
      reads.push(key)
      return records.get(key)
    },
    insert: (key, record) => records.set(key, record),
    scan: async (from, limit) =>
      sorted
        .filter((key) => key >= from)
        .slice(0, limit)
        .map((key) => records.get(key)!),
    update: (key) => records.set(key, newRecord()),
    async modify(key) {
      const old = records.get(key)!
      if (isRacy) await null
      records.set(key, { ...old, changes: old.changes + 1 })
    },
    async transfer([from, to], decide) {
      const [source, target] = decide([accounts.get(from)!, accounts.get(to)!])
      if (isRacy) await null
      accounts.set(from, source).set(to, target)
    },
    move: ([from, to], amount) => accounts.set(from, accounts.get(from)! - amount).set(to, accounts.get(to)! + amount),
    order: (account) => accounts.set(account, accounts.get(account)! - (isRacy ? 0 : 1)),
    balances: async () => accounts,
    meters: {},
  }
  const workloads = new Workloads(store, RECORDS_MIN)
  await workloads.load()
  await workloads.run(name, (call) => Promise.all(Array.from({ length: name === 'C' ? 50_000 : 2_000 }, call)))
  return reads
}

test.each(namesOf(WORKLOADS).filter((name) => !isMetering(name)))(
  'a correct store passes workload %s',
  async (name) => {
    await runOnMap(name)
  },
)

test('a store that loses updates fails the workloads that read before they write', async () => {
  await expect(runOnMap('F', { isRacy: true })).rejects.toThrow('An update was lost')
  await expect(runOnMap('transfer', { isRacy: true })).rejects.toThrow('instead of')
  await expect(runOnMap('orders', { isRacy: true })).rejects.toThrow('instead of')
  await expect(runOnMap('hot-transfer', { isRacy: true })).rejects.toThrow('instead of')
})

test('the hottest record gets about 4 % of the calls, as in YCSB', async () => {
  const reads = await runOnMap('C')
  const counts = new Map<string, number>()
  for (const key of reads) counts.set(key, (counts.get(key) ?? 0) + 1)
  expect(Math.max(...counts.values()) / reads.length).toBeCloseTo(0.039, 2)
})
