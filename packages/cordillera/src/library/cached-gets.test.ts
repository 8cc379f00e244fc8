import { SeededRandom } from '@cordillera/base'
import { planMemory } from '@cordillera/runtime'
import { expect, it, onTestFinished } from 'vitest'
import { open, repair, restore } from '../index.js'
import { scratchPath } from '../testing/scratch-path.js'

const KEYS = Array.from({ length: 60 }, (_, i) => `${100 + i}`)

type Rows = Map<string, string>

/** The first plan sets the size of the process's budget. This one is too small for all rows. */
const budget = planMemory({ memoryMiB: 16, rowCacheMiB: 1 }).state.rowCacheBudget!

it.for([1, 2])('cached gets see every kind of change (seed %i)', async (seed) => {
  const random = new SeededRandom(seed)
  const [location, backups] = [scratchPath(), scratchPath()]
  const db = open(location)
  onTestFinished(() => db.close())
  let rows: Rows = new Map()
  let values = 0
  const someKeys = (): string[] => KEYS.filter(() => random.below(3) === 0)
  const putOf = (key: string) => {
    const value = `${values++}`.padEnd(random.below(2) === 0 ? 10 : 50_000, '.')
    rows.set(key, value)
    return { type: 'put', key, value } as const
  }
  const delOf = (key: string) => {
    rows.delete(key)
    return { type: 'del', key } as const
  }
  // Batches and transactions over several ranges write intents.
  await db.presplit([KEYS[20]!, KEYS[40]!])
  await db.batch(KEYS.map(putOf))
  await db.backup(backups)
  const saved = new Map(rows)

  const changes: Record<string, () => Promise<unknown>> = {
    batch: () => db.batch(someKeys().map((key) => (random.below(3) === 0 ? delOf(key) : putOf(key)))),
    transaction: () => {
      const puts = someKeys().map(putOf)
      return db.transaction(async (tx) => {
        for (const { key, value } of puts) await tx.get(key).then(() => tx.put(key, value))
      })
    },
    'failed batch': async () => {
      const puts = someKeys().map((key) => ({ type: 'put', key, value: 'never' }) as const)
      const failing = db.batch([...puts, { type: 'put', key: 'absent', value: 'never', ifVersion: 1 }])
      await expect(failing).rejects.toMatchObject({ code: 'VERSION_MISMATCH' })
    },
    expiry: () => Promise.all(someKeys().map((key) => db.put(delOf(key).key, 'expired', { expiresAt: 1 }))),
    clear: () => {
      const from = random.below(30)
      for (const key of KEYS.slice(from, from + 25)) rows.delete(key)
      return db.clear({ gte: KEYS[from]!, lt: KEYS[from + 25]! })
    },
    split: () => db.presplit([KEYS[random.below(KEYS.length)]!]),
    restore: () => {
      rows = new Map(saved)
      return restore(backups, db, { existing: 'replace' })
    },
    repair: async () => {
      await db.close()
      expect(budget.bytes).toBe(0)
      await repair(location)
      await db.open()
    },
  }

  const staleKeys = (found: readonly (string | undefined)[], expected: Rows): string[] =>
    KEYS.filter((key, i) => found[i] !== expected.get(key))
  const expectRows = async (after: string): Promise<void> => {
    const gets = await Promise.all(KEYS.map((key) => db.get(key)))
    const syncGets = KEYS.map((key) => db.getSync(key))
    for (const found of [gets, syncGets, await db.getMany(KEYS)]) expect(staleKeys(found, rows), after).toEqual([])
  }
  for (const left = Object.keys(changes); left.length > 0;) {
    const name = left.splice(random.below(left.length), 1)[0]!
    const before = new Map(rows)
    const snapshot = name === 'repair' ? undefined : db.snapshot()
    await changes[name]!()
    await expectRows(name)
    // The memtable hides the cached rows until it is flushed.
    await db.compactRange('a', 'b')
    await expectRows(`${name} and a flush`)
    if (snapshot !== undefined) expect(staleKeys(await db.getMany(KEYS, { snapshot }), before), name).toEqual([])
    await snapshot?.close()
    expect(budget.bytes).toBeGreaterThan(0)
  }
})

it.for(['buffer', 'view'])('changing a %s that a get has returned does not change the cache', async (valueEncoding) => {
  const db = open(scratchPath())
  onTestFinished(() => db.close())
  await db.put('a', 'value')
  await db.compactRange('a', 'b')
  const options = { valueEncoding }
  const reads = [
    () => db.get<string, Uint8Array>('a', options),
    () => db.getSync<string, Uint8Array>('a', options),
    async () => (await db.getMany<string, Uint8Array>(['a'], options))[0],
    async () => (await db.getEntry<string, Uint8Array>('a', options))!.value,
    () => db.transaction((tx) => tx.get<string, Uint8Array>('a', options)),
  ]
  for (const read of reads) {
    const value = await read()
    value!.fill(0)
    expect(await db.get('a')).toBe('value')
  }
})
