import assert from 'node:assert/strict'
import { subscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import type { Socket } from 'node:net'
import { join } from 'node:path'
import type * as Library from 'cordillera'
import { eventually } from '../../test/support/eventually.ts'
import { KEYSPACES, type OpenKeyspace } from './contents.ts'

/** `writer.ts LIBRARY_URL closed|killed|cluster|deaf LOCATION` is the application in `record.ts`. */
const [libraryUrl, mode, location] = process.argv.slice(2) as [string, string, string]
const { open, connect }: typeof Library = await import(libraryUrl)

const HOUR_MS = 3_600_000
/** Entries with this TTL outlive every run of the test. */
const CENTURY_MS = 100 * 365 * 24 * HOUR_MS
const BINARY = { keyEncoding: 'buffer', valueEncoding: 'buffer' }
/** The higher counter is the primary key, and is locked last. The other gets a shared intent. */
const COUNTS = ['a/writes', 'z/writes'].map((key) => ({ type: 'add' as const, key, by: 1, max: 100 }))

const sockets: Socket[] = []
subscribe('net.client.socket', (message) => sockets.push((message as { socket: Socket }).socket))

const openKeyspace: OpenKeyspace = (keyspace) =>
  mode === 'closed' || mode === 'killed' ? open(location, { keyspace }) : connect(location, { keyspace })
const databases = KEYSPACES.map(openKeyspace)
const [db, shop, tenant] = databases as [Library.Cordillera, Library.Cordillera, Library.Cordillera]

/** Makes every kind of write. Each round overwrites some keys of the one before. */
async function write(round: number): Promise<void> {
  const rows = Array.from({ length: 30 }, (_, i) => ({ key: `row/${round}/${i}`, value: `${i}`.repeat(i) }))
  await db.batch(rows.map((row) => ({ type: 'put', ...row })))
  await db.put(Buffer.of(0, 255, round), Buffer.alloc(5_000, round), BINARY)
  await db.put('überschrieben', `${round}`)
  await db.put('row/1/0', 'refused', { ifVersion: 0 }).catch(() => {})
  await db.del(`row/1/${round}`)
  await db.clear({ prefix: `row/${round}/2` })
  const orders = shop.sublevel<unknown[], unknown>('orders', { keyEncoding: 'tuple', valueEncoding: 'msgpack' })
  for (const n of [-1.5, 9, 10]) {
    await orders.put(['ada', round, n], { at: new Date(1e12), tags: new Set(['a']), sums: new Map([[1, 2n ** 60n]]) })
  }
  await db.put(`ttl/${round}`, '', { ttl: CENTURY_MS })
  await db.put(`expires-at/${round}`, '', { expiresAt: Date.UTC(2200, 0) })
  await db.put(`touched/${round}`, '', { ttl: HOUR_MS })
  await db.touch(`touched/${round}`, CENTURY_MS)
  await db.put(`expired/${round}`, '', { ttl: 1 })
  await tenant.add('counter', 5, { ttl: CENTURY_MS })
  await tenant.add('once', 1, { idempotencyKey: `once-${round}` })
  await addInBatches(round)
  await addWithinBounds(round)
  await db.transaction(
    async (tx) => {
      await tx.put('a/total', `${(await tx.keys({ prefix: 'row/' }).all()).length}`)
      await tx.put('z/total', `${round}`)
    },
    { isolation: 'serializable' },
  )
}

/** Adds to a counter beside a put in the same range, and in another range. */
async function addInBatches(round: number): Promise<void> {
  for (const side of ['a', 'z']) {
    await db.batch([
      { type: 'put', key: `${side}/event/${round}`, value: '', ifVersion: 0 },
      { type: 'add', key: 'a/sum', by: round, ttl: CENTURY_MS },
    ])
  }
}

/** Each form of an addition with bounds succeeds once, and is refused once. */
async function addWithinBounds(round: number): Promise<void> {
  const refuse = (adding: Promise<unknown>) => assert.rejects(adding, { code: 'OUT_OF_BOUNDS' })
  await db.add('a/stock', 12, { min: -5, max: 100 })
  await refuse(db.add('a/stock', 100, { max: 100 }))
  for (const side of ['a', 'z']) {
    const order = (by: number, idempotencyKey: string) =>
      db.batch(
        [
          { type: 'add', key: 'a/stock', by, min: 0 },
          { type: 'put', key: `${side}/order/${round}`, value: '' },
        ],
        { idempotencyKey },
      )
    await order(-1, `order-${side}-${round}`)
    await refuse(order(-100, `refused-${side}-${round}`))
  }
}

/** The two keys are in different ranges, so the write leaves intents. */
function writeAcrossRanges(name: string, additions: typeof COUNTS = []): Promise<void> {
  const puts = ['a', 'z'].map((side) => ({ type: 'put' as const, key: `${side}/${name}`, value: name }))
  return db.batch([...puts, ...additions])
}

async function letParentAct(): Promise<void> {
  process.send!('waiting')
  await once(process, 'message')
}

async function writeEverything(): Promise<void> {
  await db.presplit(['row/2'])
  await write(1)
  if (mode === 'killed') {
    // Fills segments, so that the log rewrites what it still needs from the first.
    await eventually('two spare segments', () => readdirSync(join(location, 'log')).length >= 3)
    for (let i = 0; i < 4; i++) await db.put('filler', 'x'.repeat(100_000))
    await db.del('filler')
  } else if (mode === 'closed') {
    // The oracle's record lists the time between two runs.
    await Promise.all(databases.map((one) => one.close()))
    await Promise.all(databases.map((one) => one.open()))
  }
  // The watch makes the ranges record their changes, and the snapshot makes them keep old versions.
  await db.watch({ initial: true }).next()
  await db.get('überschrieben', { snapshot: db.snapshot() })
  if (mode === 'cluster') await letParentAct()
  await write(2)
  // Moves everything so far from the log into LevelDB's tables.
  await db.compactRange({ prefix: '' })
  await write(3)
  await db.session({ ttl: HOUR_MS }).campaign('leader', 'the recorded one')
  if (mode === 'cluster') await letParentAct()
}

if (mode === 'deaf') {
  // A coordinator that hears no answers writes its intents, but never commits. It freezes
  // instead of connecting again.
  await writeAcrossRanges('warm-up', COUNTS)
  await db.keys().all()
  for (const socket of sockets) socket.pause()
  subscribe('net.client.socket', () => process.kill(process.pid, 'SIGSTOP'))
  const sharing = [1, 2].map((i) => writeAcrossRanges(`sharing-${i}`, COUNTS))
  await Promise.all([writeAcrossRanges('uncommitted'), ...sharing])
} else if (mode === 'closed') {
  await writeEverything()
  await Promise.all(databases.map((one) => one.close()))
  process.disconnect!()
} else {
  await writeEverything()
  // The process ends before it can resolve the intents of this commit.
  await writeAcrossRanges('committed', mode === 'killed' ? COUNTS : [])
  process.kill(process.pid, 'SIGKILL')
}
