import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { ClassicLevel } from 'classic-level'
import { type Cordillera, connect, type OpenOptions, open } from 'cordillera'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { freePorts } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { send } from './support/http-client.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'

const WRITER = fileURLToPath(new URL('support/embedded-writer.ts', import.meta.url))
const MERGING_WRITER = fileURLToPath(new URL('support/merging-writer.ts', import.meta.url))

test('iterators match classic-level for any keys and bounds', async () => {
  const directory = scratchDirectory()
  const encodings = { keyEncoding: 'buffer', valueEncoding: 'utf8' } as const
  const ours = open<Buffer, string>(join(directory, 'ours'), encodings)
  const theirs = new ClassicLevel<Buffer, string>(join(directory, 'theirs'), encodings)
  afterTest(() => Promise.all([ours.close(), theirs.close()]).then(() => {}))
  const key = fc.uint8Array({ minLength: 1, maxLength: 4 }).map((bytes) => Buffer.from(bytes))
  const bound = fc.option(key, { nil: undefined })
  const options = fc.record(
    { gt: bound, gte: bound, lt: bound, lte: bound, reverse: fc.boolean(), limit: fc.integer({ min: -1, max: 6 }) },
    { requiredKeys: [] },
  )
  await fc.assert(
    fc.property(
      fc.uniqueArray(key, { maxLength: 20, selector: (k) => k.toString('hex') }),
      fc.array(options, { maxLength: 6 }),
      async (keys, all) => {
        await Promise.all([ours.clear(), theirs.clear()])
        const operations = keys.map((k, i) => ({ type: 'put' as const, key: k, value: `${i}` }))
        await Promise.all([ours.batch(operations), theirs.batch(operations)])
        for (const given of all) {
          const defined = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined))
          expect(await ours.iterator(defined).all()).toEqual(await theirs.iterator(defined).all())
        }
        const asked = [...keys, Buffer.from('absent')]
        expect(await ours.getMany(asked)).toEqual(await theirs.getMany(asked))
      },
    ),
    { numRuns: 60 },
  )
})

test('acknowledged writes survive kill -9, and batches stay atomic', async () => {
  const location = join(scratchDirectory(), 'db')
  for (let round = 0; round < 3; round++) {
    const writer = spawn(process.execPath, [WRITER, location], { stdio: ['ignore', 'pipe', 'inherit'] })
    const acknowledged: string[] = []
    const lines = createInterface({ input: writer.stdout })
    lines.on('line', (line) => acknowledged.push(line))
    while (acknowledged.length < 400) await once(lines, 'line')
    writer.kill('SIGKILL')
    await once(writer, 'close')
    const db = open(location)
    for (const line of acknowledged) {
      const [kind, name] = line.split(' ') as [string, string]
      const names = kind === 'put' ? [name] : [`a-${name}`, `z-${name}`]
      expect(await db.getMany(names)).toEqual(names.map(() => name))
    }
    const halves = async (letter: string) =>
      (await db.keys({ gt: `${letter}-`, lt: `${letter}.` }).all()).map((k) => k.slice(2))
    expect(await halves('a')).toEqual(await halves('z'))
    await db.clear()
    await db.close()
  }
})

test('ranges merge into one and lose nothing, despite kill -9 at each step of a merge', async () => {
  const location = join(scratchDirectory(), 'db')
  const prefixes = [...'abc']
  const before = open(location)
  await before.presplit(prefixes.slice(1))
  await before.put('z-expiring', '', { ttl: 3_600_000 })
  const expiring = await before.getEntry('z-expiring')
  await before.add('z-counter', 1, { idempotencyKey: 'once' })
  await before.close()

  const acknowledged: string[] = []
  const killLines = [/"step":"begin"/, /"step":"freeze"/, /range-merged/, /"ranges":1}/]
  for (const [round, killLine] of killLines.entries()) {
    const writer = spawn(process.execPath, [MERGING_WRITER, location, `${round}`, ...prefixes])
    afterTest(() => void writer.kill('SIGKILL'))
    let lastLine = ''
    for (const input of [writer.stdout, writer.stderr]) {
      createInterface({ input }).on('line', (line) => {
        lastLine = line
        if (killLine.test(line)) writer.kill('SIGKILL')
        if (line.startsWith('{"acknowledged"')) acknowledged.push(JSON.parse(line).acknowledged)
      })
    }
    expect(await once(writer, 'close'), lastLine).toEqual([null, 'SIGKILL'])
  }

  const db = open(location)
  afterTest(() => db.close())
  const namesUnder = async (prefix: string) => (await db.keys({ prefix }).all()).map((key) => key.slice(1))
  const names = await namesUnder('a')
  const found = new Set(names)
  expect(acknowledged.filter((name) => !found.has(name))).toEqual([])
  for (const prefix of prefixes) expect(await namesUnder(prefix)).toEqual(names)
  expect(await db.getEntry('z-expiring')).toEqual(expiring)
  expect(await db.add('z-counter', 1, { idempotencyKey: 'once' })).toBe(1)
})

test('databases at one location share a node', async () => {
  const location = join(scratchDirectory(), 'db')
  const [one, same, other] = [open(location), open(location), open(location, { keyspace: 'other' })]
  await Promise.all([one.put('', 'empty'), other.put('k', 'other')])
  expect([await same.get(''), await other.get(''), await one.get('k')]).toEqual(['empty', undefined, undefined])
  await one.close()
  expect(await same.get('')).toBe('empty')
  await Promise.all([same.close(), other.close()])
  const again = open(location, { createIfMissing: false })
  expect(await again.get('')).toBe('empty')
  await again.close()
  await expect(open(location, { keyspace: 'nobody', createIfMissing: false }).open()).rejects.toMatchObject({
    cause: { code: 'LEVEL_MISSING' },
  })
})

test('a read sees the state at the time of the call, and never a partial batch', async () => {
  const db = open(join(scratchDirectory(), 'db'))
  afterTest(() => db.close())
  await db.batch(['a', 'b', 'c'].map((key) => ({ type: 'put', key, value: '0' })))
  for (let i = 1; i <= 50; i++) {
    const before = `${i - 1}`
    const iterator = db.values().all()
    const snapshot = db.snapshot()
    const got = db.get('b')
    const many = db.getMany(['a', 'c'])
    const written = db.batch(['a', 'b', 'c'].map((key) => ({ type: 'put', key, value: `${i}` })))
    expect([await iterator, await got, await many]).toEqual([[before, before, before], before, [before, before]])
    await written
    expect([await db.get('a', { snapshot }), await db.get('a')]).toEqual([before, `${i}`])
    await snapshot.close()
  }
  let isStopped = false
  const writer = (async () => {
    for (let i = 51; !isStopped; i++)
      await db.batch(['a', 'b', 'c'].map((key) => ({ type: 'put', key, value: `${i}` })))
  })()
  for (let i = 0; i < 200; i++) {
    const [a, b, c] = i % 2 === 0 ? await db.values().all() : await db.getMany(['a', 'b', 'c'])
    expect([a, b]).toEqual([c, c])
  }
  isStopped = true
  await writer
})

test('close() completes earlier calls and rejects later ones', async () => {
  const location = join(scratchDirectory(), 'db')
  const [db, sibling] = [open(location), open(location)]
  afterTest(() => Promise.all([db, sibling].map((one) => one.close())).then(() => {}))
  await sibling.batch(Array.from({ length: 10_000 }, (_, i) => ({ type: 'put' as const, key: `${i}`, value: 'old' })))
  await db.open()
  const called = [
    db.getMany(['1', '2']),
    db.clear(),
    db.put('3', 'put'),
    db.batch([{ type: 'put', key: '4', value: 'batch' }]),
    db.transaction(async (tx) => {
      await tx.get('5')
      await tx.put('5', 'transaction')
    }),
  ]
  const closing = db.close()
  const refused = [
    () => db.put('6', 'late'),
    () => db.transaction((tx) => tx.put('6', 'late')),
    () => db.approximateSize('a', 'b'),
  ]
  for (const call of refused) await expect(call()).rejects.toMatchObject({ code: 'LEVEL_DATABASE_NOT_OPEN' })
  await closing
  expect(await sibling.iterator().all()).toEqual([
    ['3', 'put'],
    ['4', 'batch'],
    ['5', 'transaction'],
  ])
  expect((await Promise.all(called))[0]).toEqual(['old', 'old'])
})

test('a snapshot works in all sublevels and keyspaces of its location, and nowhere else', async () => {
  const directory = scratchDirectory()
  const [location, elsewhere] = [join(directory, 'db'), join(directory, 'elsewhere')]
  const [db, sibling, other] = [open(location), open(location, { keyspace: 'beside' }), open(elsewhere)]
  afterTest(() => Promise.all([db, sibling, other].map((one) => one.close())).then(() => {}))
  const sublevel = db.sublevel('sub')
  const all = [db, sibling, sublevel, other]
  await Promise.all(all.map((one) => one.put('k', 'before')))
  const snapshot = db.snapshot()
  await Promise.all(all.map((one) => one.put('k', 'after')))
  const seen = [db, sibling, sublevel].map((one) => one.get('k', { snapshot }))
  expect(await Promise.all(seen)).toEqual(['before', 'before', 'before'])
  const reads = [
    () => other.get('k', { snapshot }),
    () => other.hasMany(['k', 'l'], { snapshot }),
    () => other.sublevel('sub').has('k', { snapshot }),
    async () => other.keys({ snapshot }).all(),
    () => other.clear({ snapshot }),
    () => db.transaction((tx) => tx.get('k', { snapshot })),
    () => db.transaction((tx) => db.get('k', { snapshot: tx.snapshot() })),
  ]
  for (const read of reads) await expect(read()).rejects.toThrow(FOREIGN_SNAPSHOT)
  expect(await other.get('k')).toBe('after')
})

const FOREIGN_SNAPSHOT = 'the snapshot must belong to this database, or to another keyspace at the same location'

test('a standalone database grows into a cluster and keeps its data', async () => {
  const directory = scratchDirectory()
  const location = join(directory, 'first')
  const keys = Array.from({ length: 500 }, (_, i) => `${i}`.padStart(4, '0'))
  // Sizes on disk are checked below, so the value must not compress.
  const value = randomBytes(7_500).toString('base64')
  const application = async (options: OpenOptions<string, string>, use: (db: Cordillera) => Promise<void>) => {
    const db = open(location, options)
    await db.open()
    await use(db)
    await db.close()
  }
  await application({}, async (db) => {
    await db.batch(keys.slice(0, 250).map((key) => ({ type: 'put', key, value })))
    await db.batch(keys.slice(250).map((key) => ({ type: 'put', key, value })))
  })

  const [http, peer, ...free] = (await freePorts(6)).map((port) => `127.0.0.1:${port}`) as [string, string]
  const others = [0, 2].map((i) => open(join(directory, `${i}`), { http: free[i]!, peer: free[i + 1]!, join: [peer] }))
  afterTest(() => Promise.all(others.map((one) => one.close())).then(() => {}))
  await application({ http, peer }, async (db) => {
    const client = connect(peer)
    for (const one of [db, ...others, client]) expect(await one.values().all()).toEqual(keys.map(() => value))
    await eventually('every range has a second replica', async () => {
      const { ranges } = JSON.parse((await send(`http://${http}`, '/v1/admin/ranges?keyspace=default')).body.toString())
      return ranges.every(({ replicas }: { replicas: unknown[] }) => replicas.length > 1)
    })
    await client.compactRange('', '~')
    for (const one of [db, others[0]!, client]) {
      const [whole, part] = [await one.approximateSize('', '~'), await one.approximateSize('0000', '0250')]
      expect([Math.round(whole / 1e6), Math.round(part / 1e5) / 10]).toEqual([5, 2.5])
    }
    await others[0]!.clear()
    expect(await client.keys().all()).toEqual([])
    // A snapshot transfer pins the deleted data until it ends.
    await eventually('the deleted data is reclaimed', async () => {
      await others[1]!.compactRange('', '~')
      return (await db.approximateSize('', '~')) === 0
    })
    await client.close()
  })
})

test('a large range with one replica splits before it is copied to new nodes', async () => {
  const directory = scratchDirectory()
  const [http, peer, ...free] = (await freePorts(6)).map((port) => `127.0.0.1:${port}`) as [string, string]
  const admin = async (path: string) => JSON.parse((await send(`http://${http}`, `/v1/admin/${path}`)).body.toString())
  const setPlacement = async (placementEnabled: boolean) => {
    const request = { method: 'PUT', headers: { 'content-type': 'application/json' } }
    const reply = await fetch(`http://${http}/v1/admin/settings`, {
      ...request,
      body: JSON.stringify({ placementEnabled }),
    })
    expect(reply.status).toBe(200)
  }
  const first = open(join(directory, 'first'), { http, peer, init: true })
  const others = [0, 2].map((i) => open(join(directory, `${i}`), { http: free[i]!, peer: free[i + 1]!, join: [peer] }))
  afterTest(() => Promise.all([first, ...others].map((one) => one.close())).then(() => {}))
  // A former standalone database may split before the others have joined. This order is certain.
  await first.open()
  await setPlacement(false)
  const value = 'v'.repeat(1 << 20)
  for (let i = 0; i < 140; i++) await first.put(`${i}`, value)
  await first.compactRange('', '~')
  await Promise.all(others.map((one) => one.open()))
  // The driver's size of the range lags behind the writes. A new driver starts with the true size.
  await first.close()
  await first.open()
  await setPlacement(true)
  await eventually('every range has a second replica', async () => {
    const { ranges } = await admin('ranges?keyspace=default')
    return ranges.every(({ replicas }: { replicas: unknown[] }) => replicas.length > 1)
  })
  const { operators } = await admin('operators')
  expect(operators.findLast(({ rangeId }: { rangeId: number }) => rangeId === 2).kind).toBe('split')
})

test('a write that exceeds a limit fails with a code and changes nothing', async () => {
  const db = open<Buffer, Buffer>(join(scratchDirectory(), 'db'), { keyEncoding: 'buffer', valueEncoding: 'buffer' })
  afterTest(() => db.close())
  const [key, value] = [Buffer.alloc(4096, 'k'), Buffer.alloc(12 << 20, 'v')]
  await db.put(key, value)
  expect((await db.get(key))?.equals(value)).toBe(true)
  await expect(db.put(Buffer.alloc(4097), value)).rejects.toMatchObject({ code: 'KEY_TOO_LARGE' })
  await expect(db.put(key, Buffer.alloc((12 << 20) + 1))).rejects.toMatchObject({ code: 'VALUE_TOO_LARGE' })
  const large = Array.from({ length: 11 }, (_, i) => ({ type: 'put' as const, key: Buffer.from(`${i}`), value }))
  await expect(db.batch(large)).rejects.toMatchObject({ code: 'BATCH_TOO_LARGE' })
  await db.batch(large.slice(0, 3))
  expect((await db.keys().all()).map((k) => k.length)).toEqual([1, 1, 1, 4096])
})
