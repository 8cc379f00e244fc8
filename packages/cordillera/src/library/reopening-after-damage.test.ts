import { Buffer } from 'node:buffer'
import { createHash } from 'node:crypto'
import { closeSync, openSync, readdirSync, readFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { ClassicLevelEngine } from '@cordillera/runtime'
import { afterEach, expect, it, onTestFinished, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { type OpenOptions, open } from './open.js'
import { REOPENS_AFTER_DAMAGE_MAX } from './reopening-backend.js'
import { startStandaloneNode } from './standalone-node.js'

const KEYS = [...'abcde']
const SLOWLY = { timeout: 20_000 }
/** Incompressible, so that the tests can find a value in a table. */
const contentOf = (key: string): string => createHash('shake128', { outputLength: 5_000 }).update(key).digest('base64')
const codeOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => 'ok',
    ({ code }) => code,
  )

afterEach(() => void vi.restoreAllMocks())

async function opened(path = scratchPath(), options: OpenOptions<string, string> = {}) {
  const db = open(path, options)
  onTestFinished(() => db.close())
  for (const key of KEYS) await db.put(key, contentOf(key))
  await db.compactRange({ prefix: '' })
  return db
}

type Database = Awaited<ReturnType<typeof opened>>

/** Changes the stored value of `c` in place, because LevelDB keeps its tables open. */
function flipBits({ location }: Database, bits: number): void {
  const tables = readdirSync(join(location, 'state')).filter((name) => name.endsWith('.ldb'))
  for (const path of tables.map((name) => join(location, 'state', name))) {
    const bytes = readFileSync(path)
    const at = bytes.indexOf(contentOf('c').slice(1_000, 1_020))
    if (at < 0) continue
    const file = openSync(path, 'r+')
    writeSync(file, Buffer.of(bytes[at]! ^ bits), 0, 1, at)
    closeSync(file)
  }
}

/** Stops the store in the way that LevelDB does once a compaction has met a damaged block. */
async function failFlush(db: Database): Promise<void> {
  const write = () => Promise.reject(new CordilleraError('STATE_DAMAGED'))
  await db.put('unflushed', '1')
  const batch = vi.spyOn(ClassicLevelEngine.prototype, 'batch')
  batch.mockReturnValueOnce({ put: () => {}, delete: () => {}, write })
  expect(await codeOf(db.compactRange({ prefix: '' }))).not.toBe('ok')
  batch.mockRestore()
}

it('opens again after a compaction has met a flipped bit', async () => {
  const db = await opened()
  // A requested compaction would first verify and correct its tables, unlike those of LevelDB.
  vi.spyOn(ClassicLevelEngine.prototype, 'verify').mockResolvedValue()
  const opens = vi.spyOn(ClassicLevelEngine, 'open')
  flipBits(db, 4)
  const codes = new Set<string>()
  const compact = async (): Promise<number> => {
    codes.add(await codeOf(db.put('b', contentOf('b'))))
    codes.add(await codeOf(db.compactRange({ prefix: '' })))
    return opens.mock.calls.length
  }
  await expect.poll(compact, SLOWLY).toBeGreaterThan(0)
  await expect.poll(() => codeOf(db.put('f', contentOf('f'))), SLOWLY).toBe('ok')
  expect(codes).not.toContain('CLOSED')
  expect(await db.values().all()).toEqual([...KEYS, 'f'].map(contentOf))
})

it.each(['first owner', 'former sharer'])('the %s opens again without accepting a loss', async (role) => {
  const path = scratchPath()
  const owner = role === 'former sharer' ? await startStandaloneNode(path, { isShared: true }) : undefined
  const db = await opened(path, { acceptDamage: true })
  await owner?.stop()
  await db.put('a', contentOf('a'))
  const opens = vi.spyOn(ClassicLevelEngine, 'open')
  flipBits(db, 0xff)
  expect(await codeOf(db.keys().all())).toBe('STATE_DAMAGED')
  await expect.poll(() => opens.mock.calls.length, SLOWLY).toBeGreaterThan(0)
  await expect.poll(() => codeOf(db.put('f', '1')), SLOWLY).toBe('ok')
  expect([await codeOf(db.get('c')), await codeOf(db.get('e'))]).toEqual(['STATE_DAMAGED', 'ok'])
})

it('stays stopped if the damage keeps coming back', async () => {
  const db = await opened()
  const openEngine = ClassicLevelEngine.open.bind(ClassicLevelEngine)
  const opens = vi.spyOn(ClassicLevelEngine, 'open')
  for (let i = 0; i < REOPENS_AFTER_DAMAGE_MAX; i++) {
    // Otherwise the database could be open again between two polls.
    const seen = Promise.withResolvers<void>()
    opens.mockImplementationOnce((...args) => seen.promise.then(() => openEngine(...args)))
    await failFlush(db)
    await expect.poll(() => codeOf(db.get('a')), SLOWLY).toBe('UNAVAILABLE')
    seen.resolve()
    await expect.poll(() => codeOf(db.get('a')), SLOWLY).toBe('ok')
  }
  await failFlush(db)
  await expect.poll(() => codeOf(db.get('a')), SLOWLY).toBe('CLOSED')
})

it('stays stopped, and says why, if the damage prevents opening', async () => {
  const db = await opened()
  const refusal = new CordilleraError('STATE_DAMAGED', { detail: 'the manifest is damaged' })
  const opens = vi.spyOn(ClassicLevelEngine, 'open').mockRejectedValue(refusal)
  await failFlush(db)
  await expect.poll(() => codeOf(db.get('a')), SLOWLY).toBe('CLOSED')
  await expect(db.get('a')).rejects.toThrow('the manifest is damaged')
  expect(opens).toHaveBeenCalledOnce()
})
