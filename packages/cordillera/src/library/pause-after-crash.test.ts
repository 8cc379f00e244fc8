import { cpSync } from 'node:fs'
import { SystemClock } from '@cordillera/runtime'
import { decodeOracleRecord, encodeOracleRecord, type SystemRange, TimestampOracle } from '@cordillera/timestamps'
import { afterEach, expect, it, onTestFinished, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { open } from './open.js'

type Database = ReturnType<typeof open<string, string>>

/** No test waits for this long a pause. They move the wall clock instead. */
const RESERVED_MS = 100_000
const SOON = { ttl: RESERVED_MS / 2 }
const LATER = { ttl: 2 * RESERVED_MS }

afterEach(() => void vi.restoreAllMocks())

function withLongReserve(range: SystemRange): SystemRange {
  return {
    term: range.term,
    isTransferring: false,
    isDiskFull: false,
    propose: (...put) => range.propose(...put),
    get: (key) => {
      const { version, value } = range.get(key)!
      return {
        version,
        value: encodeOracleRecord({ ...decodeOracleRecord(value), bound: version + RESERVED_MS * 1_000 }),
      }
    },
  }
}

/** Opens what a kill after `work` leaves of a process whose oracle had reserved far ahead. */
async function openAfterCrash(work: (db: Database) => Promise<unknown>) {
  const [path, killed] = [scratchPath(), scratchPath()]
  const first = open(path)
  await work(first)
  // The event loop stands still during the copy.
  cpSync(path, killed, { recursive: true })
  await first.close()
  const { onLeading } = TimestampOracle.prototype
  vi.spyOn(TimestampOracle.prototype, 'onLeading').mockImplementation(function (this: TimestampOracle, range) {
    onLeading.call(this, withLongReserve(range))
  })
  let passedMs = 0
  vi.spyOn(SystemClock.prototype, 'wallMs').mockImplementation(() => Date.now() + passedMs)
  const db = open(killed)
  onTestFinished(() => db.close())
  await db.open()
  const pass = (ms: number): void => {
    passedMs += ms
  }
  return { db, pass }
}

/** True if the call is still pending after several later reads have been answered. */
async function isWaiting(db: Database, call: Promise<unknown>): Promise<boolean> {
  const laterReads = async (): Promise<boolean> => {
    for (let i = 0; i < 20; i++) await db.keys({ gte: 'z' }).all()
    return true
  }
  return Promise.race([call.then(() => false), laterReads()])
}

it('serves every kind of read during the pause, and writes only above its snapshots', async () => {
  const { db, pass } = await openAfterCrash(async (db) => {
    await db.put('a', 'plain')
    await db.put('b', 'lasting', LATER)
    await db.put('c', 'expired', { ttl: 1 })
    await expect.poll(() => db.get('c')).toBeUndefined()
  })
  const snapshot = db.snapshot()
  const values = ['plain', 'lasting', undefined]
  const keys = ['a', 'b', 'c']
  for (const options of [{}, { snapshot }]) {
    expect(keys.map((key) => db.getSync(key, options))).toEqual(values)
    expect(await Promise.all(keys.map((key) => db.get(key, options)))).toEqual(values)
    expect(await db.getMany(keys, options)).toEqual(values)
    expect(await db.keys(options).all()).toEqual(['a', 'b'])
    expect(await db.count(options)).toBe(2)
  }
  expect(await db.transaction((tx) => tx.get('b'))).toBe('lasting')
  const put = db.put('a', 'new')
  expect(await isWaiting(db, put)).toBe(true)
  pass(RESERVED_MS)
  await put
  expect([await db.get('a', { snapshot }), await db.get('a')]).toEqual(['plain', 'new'])
  await snapshot.close()
})

it('ends no entry early during the pause', async () => {
  const { db, pass } = await openAfterCrash(async (db) => {
    for (const key of 'abde') await db.put(key, '')
    await db.put('c', 'soon', SOON)
  })
  const snapshot = db.snapshot()
  expect(db.getSync('c')).toBe('soon')
  expect(() => db.getSync('c', { snapshot })).toThrow('about to expire')
  expect(await db.keys({ lt: 'c' }).all()).toEqual(['a', 'b'])
  const reads = [
    db.get('c'),
    db.get('c', { snapshot }),
    db.keys({ lt: 'd' }).all(),
    db.keys({ lt: 'f', reverse: true, limit: 3 }).all(),
    db.count({ lt: 'f' }),
  ]
  expect(await isWaiting(db, Promise.race(reads))).toBe(true)
  pass(SOON.ttl)
  expect(await Promise.all(reads)).toEqual([undefined, undefined, ['a', 'b'], ['e', 'd', 'b'], 4])
  expect(db.getSync('c')).toBeUndefined()
  await snapshot.close()
})

it('expires entries on time if the application blocks the event loop beyond the pause', async () => {
  const { db, pass } = await openAfterCrash((db) => db.put('a', '', LATER))
  pass(LATER.ttl)
  expect([await db.get('a'), await db.keys().all()]).toEqual([undefined, []])
})
