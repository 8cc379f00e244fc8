import { expect, test } from 'vitest'
import { newRecord, RECORDS_MIN, WORKLOADS, Workloads } from './workloads.js'

/** Runs a workload on a map. A racy store lets other calls run between its read and its write. */
async function runOnMap(name, { isRacy = false } = {}) {
  const map = new Map()
  const reads = []
  const load = (entries) => entries.map(([key, value]) => map.set(key, value))
  const swap = async (keys, decide) => {
    const values = decide(keys.map((key) => map.get(key)))
    if (isRacy) await null
    load(keys.map((key, i) => [key, values[i]]))
  }
  let sorted
  const store = {
    loadRecords: load,
    loadAccounts: load,
    afterLoad: () => (sorted = [...map.keys()].filter((key) => key.startsWith('user')).sort()),
    read: (key) => reads.push(key) && map.get(key),
    insert: (key, record) => map.set(key, record),
    scan: (from, limit) =>
      sorted
        .filter((key) => key >= from)
        .slice(0, limit)
        .map((key) => map.get(key)),
    update: (key) => map.set(key, newRecord()),
    modify: (key) => swap([key], ([old]) => [{ ...old, changes: old.changes + 1 }]),
    transfer: swap,
    balances: () => map,
  }
  const workloads = new Workloads(store, RECORDS_MIN)
  await workloads.load()
  await workloads.run(name, (call) => Promise.all(Array.from({ length: name === 'C' ? 50_000 : 2_000 }, call)))
  return reads
}

test.each(Object.keys(WORKLOADS))('a correct store passes workload %s', async (name) => {
  await runOnMap(name)
})

test('a store that loses updates fails the workloads that read before they write', async () => {
  await expect(runOnMap('F', { isRacy: true })).rejects.toThrow('An update was lost')
  await expect(runOnMap('transfer', { isRacy: true })).rejects.toThrow('instead of')
  await expect(runOnMap('hot-transfer', { isRacy: true })).rejects.toThrow('instead of')
})

test('the hottest record gets about 4 % of the calls, as in YCSB', async () => {
  const reads = await runOnMap('C')
  const counts = new Map()
  for (const key of reads) counts.set(key, (counts.get(key) ?? 0) + 1)
  expect(Math.max(...counts.values()) / reads.length).toBeCloseTo(0.039, 2)
})
