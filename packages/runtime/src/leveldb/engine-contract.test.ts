import { Buffer } from 'node:buffer'
import { randomBytes } from 'node:crypto'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Key, SeededRandom } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { type EngineBatch, type EngineIterator, MemoryEngine, type StateEngine } from '@cordillera/storage'
import { describe, expect, it } from 'vitest'
import { ClassicLevelEngine } from './classic-level-engine.js'

type EngineRow = Awaited<ReturnType<EngineIterator['next']>>[number]

/** A fresh database for one test. */
interface EngineUnderTest {
  /** May be called again after the previous engine was closed. */
  open(): Promise<StateEngine>
  dispose(): Promise<void>
}

type Test = (engine: StateEngine, database: EngineUnderTest) => Promise<void>

const immediate = new (class extends ManualClock {
  override defer(callback: () => void): void {
    Promise.resolve().then(callback)
  }
})()

stateEngineContract('memory', async () => {
  let engine: MemoryEngine | undefined
  return {
    open: async () => {
      engine = engine === undefined ? new MemoryEngine({ clock: immediate }) : engine.reopen()
      return engine
    },
    dispose: async () => {},
  }
})

stateEngineContract('classic-level', async () => {
  const own = await mkdtemp(join(tmpdir(), 'cordillera-engine-'))
  return {
    open: () => ClassicLevelEngine.open(join(own, 'state')),
    dispose: () => rm(own, { recursive: true, force: true }),
  }
})

/** The tests that every {@link StateEngine} must pass. Each engine tests crashes separately. */
function stateEngineContract(name: string, create: () => Promise<EngineUnderTest>): void {
  const test = (title: string, body: Test): void => {
    it(title, async () => {
      const database = await create()
      const engine = await database.open()
      try {
        await body(engine, database)
      } finally {
        await engine.close()
        await database.dispose()
      }
    })
  }
  describe(`the state engine contract: ${name}`, () => {
    testReadsAndWrites(test)
    testIteration(test)
  })
}

type Define = (title: string, body: Test) => void

function testReadsAndWrites(test: Define): void {
  test('distinguishes a missing key from an empty value', async (engine) => {
    expect(engine.get('a')).toBe(undefined)
    await write(engine, (batch) => batch.put('a', Buffer.alloc(0)))
    expect(engine.get('a')?.length).toBe(0)
    expect(engine.get('')).toBe(undefined)
    expect(engine.get('aa')).toBe(undefined)
  })

  test('a snapshot reads single keys as of its creation', async (engine) => {
    await write(engine, (batch) => batch.put('\xe9', Buffer.from('old')))
    const snapshot = engine.snapshot()
    await write(engine, (batch) => {
      for (const key of ['\xe9', 'b']) batch.put(key, Buffer.from('new'))
    })
    const found = await Promise.all([['\xe9'], ['b'], ['b', '\xe9']].map((keys) => snapshot.getMany(keys)))
    expect(found.map((rows) => rows.map(text))).toEqual([['old'], [undefined], [undefined, 'old']])
    await snapshot.close()
  })

  test('returns buffers that the caller may modify', async (engine) => {
    await write(engine, (batch) => batch.put('a', Buffer.from('value')))
    engine.get('a')!.fill(0)
    expect(text(engine.get('a'))).toBe('value')
    const [entry] = await entriesOf(engine, '', null, false)
    entry![1].fill(0)
    expect(text(engine.get('a'))).toBe('value')
  })

  test('keeps a 1 MiB value across a restart', async (engine, database) => {
    const large = Buffer.alloc(1 << 20, 7)
    await write(engine, (batch) => batch.put('large', large))
    await engine.close()
    await engine.close()
    const again = await database.open()
    try {
      expect(large.equals(again.get('large')!)).toBe(true)
    } finally {
      await again.close()
    }
  })

  test('a batch becomes visible only when it is written', async (engine) => {
    const batch = engine.batch()
    batch.put('a', Buffer.from('1'))
    batch.put('b', Buffer.from('2'))
    expect(engine.get('a')).toBe(undefined)
    await batch.write()
    expect([text(engine.get('a')), text(engine.get('b'))]).toEqual(['1', '2'])
  })

  test('the last write of a key in a batch wins', async (engine) => {
    await write(engine, (batch) => {
      batch.put('a', Buffer.from('1'))
      batch.put('a', Buffer.from('2'))
      batch.delete('b')
      batch.put('b', Buffer.from('3'))
      batch.put('c', Buffer.from('4'))
      batch.delete('c')
    })
    expect([text(engine.get('a')), text(engine.get('b')), engine.get('c')]).toEqual(['2', '3', undefined])
  })

  test('a batch copies values at once', async (engine) => {
    const scratch = Buffer.from('first')
    await write(engine, (batch) => {
      batch.put('a', scratch)
      scratch.write('other')
      batch.put('b', scratch.subarray(0, 2))
      scratch.fill(0)
    })
    expect([text(engine.get('a')), text(engine.get('b'))]).toEqual(['first', 'ot'])
  })

  test('accepts an empty batch and the deletion of a missing key', async (engine) => {
    await write(engine, (batch) => batch.delete('nothing'))
    await write(engine, () => {})
    expect(await entriesOf(engine, '', null, false)).toEqual([])
  })

  test('preserves and orders keys with any bytes', async (engine) => {
    const keys: Key[] = []
    for (let byte = 0; byte < 256; byte++) {
      const char = String.fromCharCode(byte)
      keys.push(char, `${char}\x00`, `${char}\x7f`, `${char}\x80`, `${char}\xff`)
    }
    await write(engine, (batch) => {
      for (const key of keys) batch.put(key, Buffer.from(key, 'latin1'))
    })
    for (const key of keys) expect(engine.get(key)?.toString()).toBe(Buffer.from(key, 'latin1').toString())
    const found = await entriesOf(engine, '', null, false)
    expect(found.map(([key]) => key)).toEqual([...keys].sort())
    for (const [key, value] of found) expect(Buffer.from(value).toString('latin1')).toBe(key)
  })

  test('never confuses a key with one of its prefixes', async (engine) => {
    const lengths = [1, 2, 31, 32, 33, 40, 63, 64, 65, 66, 127, 500, 2081, 4162]
    const keys = lengths.flatMap((length) => ['a'.repeat(length), '\xe9'.repeat(length), `a${'\xe9'.repeat(length)}`])
    await write(engine, (batch) => {
      for (let length = 1; length < 600; length++) {
        batch.put('\xe9'.repeat(length), Buffer.from('present'))
        batch.put(`a${'\xe9'.repeat(length)}`, Buffer.from('present'))
      }
      for (const key of keys) batch.put(key, Buffer.from(`${key.length}`))
    })
    for (const key of keys) expect(text(engine.get(key))).toBe(`${key.length}`)
  })
}

function testIteration(test: Define): void {
  const keysOf = async (engine: StateEngine, start: Key, end: Key | null, reverse: boolean): Promise<Key[]> =>
    (await entriesOf(engine, start, end, reverse)).map(([key]) => key)

  test('a span includes its start and excludes its end, in both directions', async (engine) => {
    await write(engine, (batch) => {
      for (const key of ['a', 'b', 'b\x00', 'c', '\xff\xff']) batch.put(key, Buffer.from(key))
    })
    expect(await keysOf(engine, 'b', 'c', false)).toEqual(['b', 'b\x00'])
    expect(await keysOf(engine, 'b', 'c', true)).toEqual(['b\x00', 'b'])
    expect(await keysOf(engine, 'a\x00', null, false)).toEqual(['b', 'b\x00', 'c', '\xff\xff'])
    expect(await keysOf(engine, '', null, true)).toEqual(['\xff\xff', 'c', 'b\x00', 'b', 'a'])
    expect(await keysOf(engine, '', '', false)).toEqual([])
    expect(await keysOf(engine, 'c', 'b', false)).toEqual([])
    expect(await keysOf(engine, 'c', 'b', true)).toEqual([])
    expect(await keysOf(engine, 'd', 'e', true)).toEqual([])
  })

  test('an iterator returns between one and `count` rows until it ends', async (engine) => {
    await write(engine, (batch) => {
      for (let i = 0; i < 100; i++) batch.put(`k${100 + i}`, Buffer.alloc(5000, i))
    })
    const snapshot = engine.snapshot()
    const iterator = snapshot.iterate({ start: '', end: null, reverse: false })
    let count = 0
    for (let ask = 1; count < 100; ask = (ask % 7) + 1) {
      const chunk = await iterator.next(ask)
      expect(chunk.length >= 1 && chunk.length <= ask).toBe(true)
      for (const [key, value] of chunk) {
        expect(key).toBe(`k${100 + count}`)
        expect(value.length === 5000 && value[0] === count).toBe(true)
        count++
      }
    }
    expect(await iterator.next(5)).toEqual([])
    expect(await iterator.next(5)).toEqual([])
    await iterator.close()
    await iterator.close()
    await snapshot.close()
    await snapshot.close()
  })

  test('reports the size of a span, and frees deleted rows by compaction', async (engine) => {
    const span = { start: 'k', end: 'l' }
    const keys = Array.from({ length: 100 }, (_, i) => `k${100 + i}`)
    await write(engine, (batch) => {
      for (const key of [...keys, 'j', 'l']) batch.put(key, randomBytes(5000))
    })
    await engine.compact(span)
    const bytes = await engine.approximateBytes(span)
    expect(bytes > 480_000 && bytes < 530_000).toBe(true)
    await write(engine, (batch) => {
      for (const key of keys) batch.delete(key)
    })
    await engine.compact(span)
    expect((await engine.approximateBytes(span)) < 10_000).toBe(true)
  })

  test('a snapshot does not change, and all its iterators agree', async (engine) => {
    await write(engine, (batch) => {
      for (const key of ['a', 'b', 'c']) batch.put(key, Buffer.from('old'))
    })
    const snapshot = engine.snapshot()
    const early = snapshot.iterate({ start: '', end: null, reverse: false })
    await write(engine, (batch) => {
      batch.put('a', Buffer.from('new'))
      batch.delete('b')
      batch.put('d', Buffer.from('new'))
    })
    const late = snapshot.iterate({ start: '', end: null, reverse: true })
    const old = ['a', 'b', 'c'].map((key) => [key, 'old'])
    expect(readable(await drained(early))).toEqual(old)
    expect(readable(await drained(late))).toEqual(old.reverse())
    await Promise.all([early.close(), late.close()])
    await snapshot.close()
    const now = readable(await entriesOf(engine, '', null, false))
    expect(now).toEqual([
      ['a', 'new'],
      ['c', 'old'],
      ['d', 'new'],
    ])
  })

  test('a closed engine refuses to write', async (engine) => {
    const batch = engine.batch()
    batch.put('a', Buffer.from('1'))
    await engine.close()
    await expect((async () => batch.write())()).rejects.toThrow()
  })

  test('matches a naive model under random operations and restarts', async (engine, database) => {
    const random = new SeededRandom(7)
    const twin = new Map<Key, string>()
    let current = engine
    const anyKey = (): Key => {
      let key = ''
      for (let length = random.below(4); length > 0; length--) key += ALPHABET[random.below(ALPHABET.length)]
      return `k${key}`
    }
    try {
      for (let round = 0; round < 60; round++) {
        await write(current, (batch) => {
          for (let i = random.below(12); i > 0; i--) {
            const key = anyKey()
            if (random.below(3) === 0) {
              twin.delete(key)
              batch.delete(key)
            } else {
              const value = `${round}.${i}`
              twin.set(key, value)
              batch.put(key, Buffer.from(value))
            }
          }
        })
        for (let i = 0; i < 5; i++) {
          const key = anyKey()
          expect(text(current.get(key))).toBe(twin.get(key))
          const [start, end, reverse] = [anyKey(), random.below(4) === 0 ? null : anyKey(), random.below(2) === 0]
          const expected = [...twin].filter(([k]) => k >= start && (end === null || k < end)).sort(byKey)
          const found = await entriesOf(current, start, end, reverse)
          expect(readable(found)).toEqual(reverse ? expected.reverse() : expected)
        }
        if (round % 8 === 7) await current.compact({ start: anyKey(), end: 'l' })
        if (round % 20 !== 19) continue
        await current.close()
        current = await database.open()
      }
    } finally {
      await current.close()
    }
  })
}

const ALPHABET = ['\x00', 'a', 'b', '\x7f', '\x80', '\xe9', '\xff']

function byKey(a: readonly [Key, string], b: readonly [Key, string]): number {
  return a[0] < b[0] ? -1 : 1
}

async function write(engine: StateEngine, fill: (batch: EngineBatch) => void): Promise<void> {
  const batch = engine.batch()
  fill(batch)
  await batch.write()
}

async function entriesOf(engine: StateEngine, start: Key, end: Key | null, reverse: boolean): Promise<EngineRow[]> {
  const snapshot = engine.snapshot()
  const iterator = snapshot.iterate({ start, end, reverse })
  try {
    return await drained(iterator)
  } finally {
    await iterator.close()
    await snapshot.close()
  }
}

async function drained(iterator: EngineIterator): Promise<EngineRow[]> {
  const entries: EngineRow[] = []
  for (;;) {
    const chunk = await iterator.next(3)
    if (chunk.length === 0) return entries
    entries.push(...chunk)
  }
}

function readable(entries: EngineRow[]): [Key, string | undefined][] {
  return entries.map(([key, value]) => [key, text(value)])
}

function text(bytes: Uint8Array | undefined): string | undefined {
  return bytes === undefined ? undefined : Buffer.from(bytes).toString()
}
