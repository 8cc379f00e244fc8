import { randomBytes } from 'node:crypto'
import { cpSync, existsSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { ClassicLevel, Cordillera, Level } from '../index.js'

let root: string
let db: ClassicLevel

beforeEach(async () => {
  root = mkdtempSync(join(tmpdir(), 'cordillera-classic-'))
  db = new ClassicLevel(join(root, 'db'))
  await db.open()
})

afterEach(async () => {
  await db.close()
  rmSync(root, { recursive: true })
})

it('frees the space of keys that were cleared just before compactRange', async () => {
  await db.batch(
    Array.from({ length: 100 }, (_, i) => ({ type: 'put', key: `k${i}`, value: randomBytes(5e3).toString('hex') })),
  )
  await db.compactRange('a', 'z')
  await db.clear()
  await db.compactRange('a', 'z')
  const state = join(db.location, 'state')
  const tables = readdirSync(state).filter((name) => name.endsWith('.ldb'))
  expect(tables.reduce((sum, name) => sum + statSync(join(state, name)).size, 0)).toBeLessThan(1e5)
})

it('can be extended and destroyed like the class of classic-level', async () => {
  class Counters extends Level<string, number> {}
  const counters = new Counters(join(root, 'counters'), { valueEncoding: 'json', compression: false })
  await counters.put('a', 1, { sync: true })
  expect(await counters.get('a', { fillCache: false })).toBe(1)
  expect(counters).toBeInstanceOf(Cordillera)
  await counters.close()
  await Counters.destroy(counters.location)
  expect(existsSync(counters.location)).toBe(false)
})

it('takes compression in db.open(), where the stores of IPFS pass it', async () => {
  const sizeWith = async (options: object): Promise<number> => {
    await db.close()
    await db.open(options)
    await db.batch(Array.from({ length: 100 }, (_, i) => ({ type: 'put', key: `k${i}`, value: 'x'.repeat(10_000) })))
    await db.compactRange('a', 'z')
    return db.approximateSize('a', 'z')
  }
  expect(await sizeWith({ compression: false })).toBeGreaterThan(9e5)
  expect(await sizeWith({})).toBeLessThan(2e5)
  await expect(sizeWith({ compression: 'no' })).rejects.toMatchObject({ cause: { code: 'BAD_REQUEST' } })
})

it('tells a waiting operation why the database did not open', async () => {
  const missing = new ClassicLevel(join(root, 'missing'), { createIfMissing: false })
  await expect(missing.get('a')).rejects.toMatchObject({ cause: { code: 'LEVEL_MISSING' } })
  const existing = new ClassicLevel(db.location, { errorIfExists: true })
  await expect(existing.put('a', '1')).rejects.toMatchObject({ cause: { code: 'LEVEL_EXISTS' } })
})

describe('getSync', () => {
  const notSupported = expect.objectContaining({ code: 'LEVEL_NOT_SUPPORTED' })

  it('sees a transaction as soon as it is acknowledged', async () => {
    for (const value of ['1', '2', '3']) {
      const write = async (tx: Cordillera): Promise<void> => {
        await tx.keys().all()
        await tx.batch().put('a', value).put('z', value).write()
      }
      await db.transaction(write, { isolation: 'serializable' })
      expect([db.getSync('a'), db.getSync('z')]).toEqual([value, value])
    }
  })

  it('hides an expired entry, although the event loop has not run', async () => {
    await db.put('long', '1', { ttl: 600_000 })
    await db.put('short', '1', { ttl: 20 })
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50)
    expect([db.getSync('long'), db.getSync('short')]).toEqual(['1', undefined])
  })

  it('sees all writes right after a crash', async () => {
    for (let i = 1; i <= 20; i++) await db.put('a', `${i}`.padEnd(200_000))
    cpSync(db.location, join(root, 'crashed'), { recursive: true })
    const crashed = new ClassicLevel(join(root, 'crashed'))
    await crashed.open()
    expect(crashed.getSync('a')?.trim()).toBe('20')
    await crashed.close()
  })

  it.each<[string, (value: string) => Promise<unknown>]>([
    ['a put', (value) => db.put('z', value)],
    ['a batch over two ranges', (value) => db.batch().put('a', value).put('z', value).write()],
    [
      'a transaction that validates a read',
      (value) => db.transaction((tx) => Promise.all([tx.get('b'), tx.put('z', value)])),
    ],
  ])('agrees with all other reads of a snapshot that was taken during %s', async (_, write) => {
    await db.presplit(['m'])
    const tryRead = (snapshot: ReturnType<typeof db.snapshot>) => {
      try {
        return { value: db.getSync('z', { snapshot }) }
      } catch (error) {
        expect(error).toEqual(notSupported)
        return undefined
      }
    }
    for (let round = 0; round < 10; round++) {
      let isWritten = false
      const written = write(`${round}`).then(() => (isWritten = true))
      const reads = []
      for (; !isWritten; await setImmediate()) {
        const snapshot = db.snapshot()
        reads.push({ snapshot, first: tryRead(snapshot) })
      }
      await written
      // The write had no version yet, so the snapshot leaves it out.
      expect(reads[0]!.first).toBeDefined()
      for (const { snapshot, first } of reads) {
        const value = await db.get('z', { snapshot })
        expect([first ?? { value }, tryRead(snapshot)]).toEqual([{ value }, { value }])
        await snapshot.close()
      }
    }
  })

  it('judges expiry at the moment of a snapshot, although the event loop has not run', async () => {
    await db.put('a', '1', { ttl: 200 })
    const snapshot = db.snapshot()
    const first = db.getSync('a', { snapshot })
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 250)
    expect([db.getSync('a', { snapshot }), await db.get('a', { snapshot })]).toEqual([first, first])
  })

  it('reads a snapshot until the old value has moved to the disk', async () => {
    await db.put('a', 'old')
    const snapshot = db.snapshot()
    expect(db.getSync('a', { snapshot })).toBe('old')
    await db.put('a', 'new')
    expect(db.getSync('a', { snapshot })).toBe('old')
    await db.compactRange('a', 'b')
    expect(() => db.getSync('a', { snapshot })).toThrow(notSupported)
    const later = db.snapshot()
    await db.put('b', 'new')
    expect(db.getSync('b', { snapshot: later })).toBeUndefined()
  })
})

it('update and approximateSize find the keys of a sublevel whose separator is not ASCII', async () => {
  await db.open()
  const sublevel = db.sublevel<Buffer, string>('s', { separator: '!é', keyEncoding: 'buffer' })
  // With a listener, an update needs its key again, after the caller has reused the buffer.
  sublevel.on('write', () => {})
  await sublevel.open()
  const key = Buffer.from('a')
  const updated = sublevel.update(key, () => 'value')
  key.fill('b')
  await updated
  expect(await sublevel.keys().all()).toEqual([Buffer.from('a')])
  for (let i = 0; i < 10; i++) await sublevel.put(Buffer.of(i), randomBytes(10_000).toString('hex'))
  await db.compactRange({ sublevel })
  expect(await db.approximateSize({ sublevel })).toBeGreaterThan(50_000)
})
