import { Buffer } from 'node:buffer'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect } from 'node:util'
import type { WatchItem } from '@cordillera/router'
import { afterAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { type Cordillera, type DatabaseWatch, open } from '../index.js'
import { RouterBackedStore } from './router-backed-store.js'

const path = mkdtempSync(join(tmpdir(), 'cordillera-watch-'))
const opened: Cordillera[] = []
let db: Cordillera

function openKeyspace(): Cordillera {
  opened.push(open(path, { keyspace: `k${opened.length}` }))
  return opened.at(-1)!
}

beforeEach(async () => {
  db = openKeyspace()
  await db.open()
})
afterAll(async () => {
  await Promise.all(opened.map((each) => each.close()))
  rmSync(path, { recursive: true })
})

const next = async <K, V>(watch: DatabaseWatch<K, V>) => (await watch.next()).value!
const putAll = (...keys: string[]) => db.batch(keys.map((key) => ({ type: 'put', key, value: key })))
const coded = (code: string) => expect.objectContaining({ code })

describe('a watch', () => {
  it('sees a write that is called right after it, even while the database opens', async () => {
    for (const each of [openKeyspace(), db]) {
      const watch = each.watch()
      await each.put('a', '1')
      const { version } = (await each.getEntry('a'))!
      expect(await next(watch)).toEqual({ version, events: [{ type: 'put', key: 'a', value: '1' }] })
    }
  })

  it.each([
    [{ key: 'b' }, ['b']],
    [{ prefix: 'b' }, ['b', 'bb']],
    [{ gt: 'b', lte: 'c' }, ['bb', 'c']],
    [{ gte: 'a', lt: 'bb' }, ['a', 'b']],
    [{ key: '' }, ['']],
  ])('selects %j', async (options, keys) => {
    const watch = db.watch({ ...options, values: false })
    await putAll('', 'a', 'b', 'bb', 'c')
    expect((await next(watch)).events).toStrictEqual(keys.map((key) => ({ type: 'put', key })))
  })

  it('uses the keys and encodings of a nested sublevel', async () => {
    const sublevel = db.sublevel('a').sublevel<Buffer, object>('b', { keyEncoding: 'buffer', valueEncoding: 'json' })
    const watch = db.watch({ sublevel, prefix: Buffer.of(255) })
    const key = Buffer.of(255, 0)
    await putAll('!a!!b"', '!a!x')
    await sublevel.put(key, { n: 1 }, { ttl: 1 })
    const expiresAt = expect.any(Number)
    expect((await next(watch)).events).toEqual([{ type: 'put', key, value: { n: 1 }, expiresAt }])
    expect((await next(watch)).events).toEqual([{ type: 'expire', key }])
  })

  it('resumes within the history, and otherwise fails or begins anew', async () => {
    await putAll('a')
    await expect(db.watch({ since: 1 }).next()).rejects.toEqual(coded('COMPACTED'))
    const first = await next(db.watch({ since: 1, initial: true }))
    expect(first).toMatchObject({ reset: true, events: [{ key: 'a' }] })
    await db.del('a')
    const resumed = await next(db.watch({ since: first.version, initial: true }))
    expect(resumed.events).toEqual([{ type: 'del', key: 'a' }])
  })

  it('ends with close, its signal, a value that it cannot decode, or its database', async () => {
    const controller = new AbortController()
    const options = [{ key: 'x' }, { key: 'x', signal: controller.signal }, { valueEncoding: 'json' }, { key: 'x' }]
    const watches = options.map((each) => db.watch(each))
    const ends = watches.map((watch) =>
      watch.next().then(
        ({ done }) => done,
        ({ code }) => code,
      ),
    )
    await watches[0]!.close()
    controller.abort()
    await putAll('a')
    expect(await Promise.all(ends.slice(0, 3))).toEqual([true, 'LEVEL_ABORTED', 'LEVEL_DECODE_ERROR'])
    await db.close()
    expect(await ends[3]).toBe(true)
    expect(() => db.watch()).toThrow(coded('LEVEL_DATABASE_NOT_OPEN'))
  })

  it('stops waiting for its start when it is closed or aborted, even while the database opens', async () => {
    const opening = openKeyspace()
    const [closed, aborted] = [opening.watch(), opening.watch({ signal: AbortSignal.abort() })]
    await closed.close()
    await expect(closed.started).rejects.toEqual(coded('CLOSED'))
    await expect(aborted.started).rejects.toEqual(coded('LEVEL_ABORTED'))
  })

  it('yields only the last change of each key in a batch, and a del for each key of a clear', async () => {
    const watch = db.watch()
    await db.batch().put('b', '1').del('b').put('a', '1').put('a', '2').write()
    await db.clear()
    expect((await next(watch)).events).toEqual([
      { type: 'put', key: 'a', value: '2' },
      { type: 'del', key: 'b' },
    ])
    expect((await next(watch)).events).toEqual([{ type: 'del', key: 'a' }])
  })

  it('refuses bad options', async () => {
    const bad = ['a', { prefx: 'a' }, { since: '1' }, { key: 'a', lt: 'b' }, { gt: 'b', lt: 'a' }, { progressMs: 0 }]
    for (const options of [...bad, { initial: 'false' }, { values: 0 }, { signal: new AbortController() }]) {
      expect(() => db.watch(options as object)).toThrow(coded('BAD_REQUEST'))
    }
    await expect(db.watch({ since: 2 ** 53 - 1 }).next()).rejects.toEqual(coded('BAD_REQUEST'))
    await expect(db.transaction((tx: typeof db) => tx.watch())).rejects.toEqual(coded('LEVEL_NOT_SUPPORTED'))
    await expect(db.has('a', { maxStalenessMs: -1 })).rejects.toEqual(coded('BAD_REQUEST'))
  })
})

describe('a mirror', () => {
  it('applies a whole transaction before it tells its listeners', async () => {
    await putAll('a')
    const mirror = await db.mirror()
    const seen: unknown[] = []
    mirror.on('change', (...change) => seen.push([...change, [...mirror.keys()]]))
    await db.batch().del('a').del('absent').put('b', '2').write()
    await mirror.sync()
    expect(seen).toEqual([
      ['a', undefined, 'a', ['b']],
      ['b', '2', undefined, ['b']],
    ])
    await mirror.sync()
    await mirror.close()
    expect(mirror.get('b')).toBe('2')
    expect(inspect(mirror)).toBe("Map(1) { 'b' => '2' }")
    await expect(mirror.sync()).rejects.toEqual(coded('CLOSED'))
  })

  it('finds binary keys by their content', async () => {
    await putAll('a')
    expect((await db.mirror<Buffer, string>({ keyEncoding: 'buffer' })).get(Buffer.from('a'))).toBe('a')
  })

  it('fails visibly when it outgrows maxBytes', async () => {
    const mirror = await db.mirror({ maxBytes: 100 })
    for (let i = 0; i < 3; i++) await db.put('a', 'x'.repeat(60))
    await mirror.sync()
    const failed = once(mirror, 'error')
    await db.put('b', 'x'.repeat(60))
    expect(await failed).toEqual([coded('OVERLOADED')])
    expect(() => mirror.get('a')).toThrow(coded('OVERLOADED'))
    await expect(db.mirror({ maxBytes: 100 })).rejects.toEqual(coded('OVERLOADED'))
  })

  it('warns if it fails without a listener, and names the entry that it cannot decode', async () => {
    const warn = vi.spyOn(process, 'emitWarning').mockImplementationOnce(() => {})
    await db.mirror({ valueEncoding: 'json' })
    await putAll('bad')
    await vi.waitFor(() => expect(warn).toHaveBeenCalledWith(expect.stringContaining('"bad"')), 30_000)
  })

  it('keeps its entries during a reset, and then reports the differences', async () => {
    const asked: ((items: WatchItem[] | undefined) => void)[] = []
    const spy = vi.spyOn(RouterBackedStore.prototype, 'watch').mockReturnValue({
      started: Promise.resolve(1),
      next: () => new Promise((resolve) => asked.push(resolve)),
      sync: async () => 1,
      close: () => asked.pop()?.(undefined),
    })
    const loading = db.mirror()
    const [prefix] = spy.mock.calls[0]![0].prefixes
    spy.mockRestore()
    const deliver = async (item: Omit<WatchItem, 'events'>, entries: object): Promise<void> => {
      const events = Object.entries(entries).map(([key, value]) => ({
        type: 'put' as const,
        key: prefix + key,
        value: Buffer.from(value),
      }))
      asked.pop()!([{ ...item, events }])
      await vi.waitUntil(() => asked.length > 0, 30_000)
    }
    await deliver({ version: 1, reset: true }, { a: '1', b: '1', c: '1' })
    const mirror = await loading
    const seen: unknown[] = []
    mirror.on('change', (...change) => seen.push(change))
    await deliver({ version: 2, reset: true, more: true }, { a: '2' })
    expect([mirror.version, mirror.get('a'), mirror.size]).toEqual([1, '1', 3])
    await deliver({ version: 2 }, { c: '1' })
    expect(seen).toEqual([
      ['b', undefined, '1'],
      ['a', '2', '1'],
    ])
  })
})
