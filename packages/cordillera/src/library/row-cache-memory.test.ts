import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir, totalmem } from 'node:os'
import { join } from 'node:path'
import { planMemory } from '@cordillera/runtime'
import { expect, onTestFinished, test, vi } from 'vitest'
import { type OpenOptions, open } from '../index.js'

const thread = vi.hoisted(() => ({ isMain: true }))
vi.mock('node:worker_threads', async (original) => ({
  ...(await original<object>()),
  get isMainThread() {
    return thread.isMain
  },
}))
vi.mock('node:os', async (original) => ({ ...(await original<object>()), totalmem: vi.fn(() => 2 ** 31) }))

const MIB = 2 ** 20
/** The first plan sets the size of the process's budget, so the databases below get this one. */
const budget = planMemory({ memoryMiB: 16, rowCacheMiB: 1 }).state.rowCacheBudget!
const keyOf = (i: number): string => String(i).padStart(4, '0')

/** Opens a database with 600 kB, and reads all of it in short scans. */
async function openScanned(options: OpenOptions<string, string> = {}) {
  const path = mkdtempSync(join(tmpdir(), 'cordillera-row-cache-memory-'))
  const writer = open(path)
  await writer.batch(Array.from({ length: 600 }, (_, i) => ({ type: 'put', key: keyOf(i), value: 'v'.repeat(1_000) })))
  await writer.close()
  const db = open(path, options)
  onTestFinished(() => db.close().then(() => rmSync(path, { recursive: true })))
  for (let i = 0; i < 600; i += 20) expect(await db.values({ gte: keyOf(i), limit: 20 }).all()).toHaveLength(20)
  return db
}

test.for([{}, { readOnly: true }, { cacheSize: 16 * MIB }])(
  "with %j, scanned rows take the process's memory until the database closes",
  async (options) => {
    const db = await openScanned(options)
    expect(budget.bytes).toBeGreaterThan(500_000)
    await db.close()
    expect(budget.bytes).toBe(0)
  },
)

test('several databases together stay within the budget of the process', async () => {
  for (let i = 0; i < 3; i++) await openScanned()
  expect(budget.bytes).toBeGreaterThan(0.9 * MIB)
  expect(budget.bytes).toBeLessThanOrEqual(MIB)
})

test('a database with memoryMiB takes none of it', async () => {
  await openScanned({ memoryMiB: 16 })
  expect(budget.bytes).toBe(0)
})

test('a database in a small container takes none of it', async () => {
  const memory = vi.mocked(totalmem).mockReturnValue(256 * MIB)
  onTestFinished(() => void memory.mockReset())
  await openScanned()
  expect(budget.bytes).toBe(0)
})

test('a database in a worker thread takes none of it', async () => {
  thread.isMain = false
  onTestFinished(() => {
    thread.isMain = true
  })
  await openScanned()
  expect(budget.bytes).toBe(0)
})
