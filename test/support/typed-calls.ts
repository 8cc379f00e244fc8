/**
 * Calls that must compile in an application, and mistakes that must not. `npm run typecheck` checks
 * this file against the sources, and `packed.test.ts` against the installed package. It never runs.
 */
import type { AbstractBatchOperation, AbstractChainedBatch, AbstractLevel, AbstractSublevel } from 'abstract-level'
import {
  type BatchOperation,
  type ChainedBatch,
  type Change,
  ClassicLevel,
  type Cordillera,
  CordilleraError,
  connect,
  type GetOptions,
  type IteratorOptions,
  type KeyIteratorOptions,
  type MirrorOptions,
  type Observer,
  open,
  type PutOptions,
  type Sublevel,
  type ValueIteratorOptions,
  type WatchOptions,
} from 'cordillera'

interface Link {
  url: string
}

/** `typeOf(value).is<T>()` compiles only if the value has exactly the type `T`. */
declare function typeOf<Actual>(value: Actual): { is<Expected>(...proof: Same<Actual, Expected>): void }
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? [] : [never]

const db = open('data')
const links = db.sublevel<string, Link>('links', { valueEncoding: 'json' })
const names = db.sublevel<number, string>('names', { keyEncoding: 'json' })
const remote = connect<string, Link>('host:7100', { keyspace: 'links', valueEncoding: 'json' })
const link = { url: 'x' }
const bytes = Buffer.from('a')
const ttl = 1_000
const { signal } = new AbortController()
const putLink = { type: 'put', sublevel: links, key: 'a', value: link } as const
const putName = { type: 'put', sublevel: names, key: 1, value: 'a' } as const
const snapshot = db.snapshot()
const dates = {
  name: 'date',
  format: 'utf8',
  encode: (date: Date) => date.toJSON(),
  decode: (text: string) => new Date(text),
} as const

// Options alone do not change the types of a call.
links.put('a', link, { ttl, ifVersion: 0 })
typeOf(await links.get('a', { maxStalenessMs: 5 })).is<Link | undefined>()
typeOf(await links.iterator({ prefix: 'a', snapshot }).all()).is<[string, Link][]>()
// @ts-expect-error
links.put('a', 42)
// @ts-expect-error
links.put('a', 42, { ttl })
// @ts-expect-error
links.put('a', { ulr: 'x' }, { ifVersion: 0 })
// @ts-expect-error
links.put('a', {}, { ttl })
// @ts-expect-error
links.put('a', link, { tll: ttl })
// @ts-expect-error
remote.put('a', 42, { ttl })
// @ts-expect-error
new ClassicLevel('data').put('a', 42, { ttl })
// @ts-expect-error
links.get(42, { snapshot })
// @ts-expect-error
links.get('a', { maxStalenessMs: 5 }) satisfies Promise<string | undefined>
// @ts-expect-error
links.getSync(42, { snapshot })
// @ts-expect-error
links.getMany([42], { snapshot })
// @ts-expect-error
links.has(42, { signal })
// @ts-expect-error
links.hasMany([42], { signal })
// @ts-expect-error
links.del(42, { ifVersion: 1 })
// @ts-expect-error
links.iterator({ gt: 1 })
// @ts-expect-error
links.keys({ prefix: 1 })
// @ts-expect-error: the keys are not arrays
links.keys({ prefix: ['a'] })
const orders = db.sublevel<[customer: string, order: number], Link>('orders', {})
typeOf(await orders.keys({ prefix: ['ada'] }).all()).is<[customer: string, order: number][]>()
orders.watch({ prefix: ['ada'] })
typeOf(await orders.keys({ gte: ['a'], lt: ['b'] }).all()).is<[customer: string, order: number][]>()
orders.iterator({ gt: ['ada', 1], lte: ['b'] }).seek(['ada'])
orders.keys().seek(['ada'])
orders.values({ gte: ['a'] }).seek(['ada'])
orders.entries({ gte: ['a'] }).seek(['ada'])
orders.clear({ lt: ['b'] })
orders.watch({ gte: ['a'] })
orders.mirror({ gte: ['a'] })
db.keys({ sublevel: orders, gte: ['a'] })
db.approximateSize({ sublevel: orders, prefix: ['ada'] })
typeOf(await orders.count({ prefix: ['ada'], gte: ['a'] })).is<number>()
db.count({ sublevel: orders, lt: ['b'] })
// @ts-expect-error
orders.count({ prefix: [1] })
// @ts-expect-error
orders.count({ limit: 1 })
type OrderKey = [customer: string, order: number]
const page: IteratorOptions<OrderKey, Link> = { gte: ['a'], lt: ['b'], highWaterMarkBytes: 1 }
typeOf(await orders.iterator(page).all()).is<[OrderKey, Link][]>()
orders.entries(page)
orders.keys({ gt: ['a'] } as const satisfies KeyIteratorOptions<OrderKey>)
orders.values({ lte: ['a'] } as const satisfies ValueIteratorOptions<OrderKey, Link>)
const watched: WatchOptions<OrderKey, Link> & MirrorOptions<OrderKey, Link> = { gte: ['a'], lt: ['b'] }
orders.watch(watched)
orders.mirror(watched)
// @ts-expect-error
page.gte = [1]
export const scan = <K, V>(level: Cordillera<K, V>, options: IteratorOptions<K, V>): Promise<[K, V][]> =>
  level.iterator(options).all()
const drafts = db.sublevel<[user: string, post: number, revision?: number], Link>('drafts', {})
drafts.keys({ prefix: ['ada'], gte: ['ada', 1, 2] })
const files = db.sublevel<[user: string, disk: number, ...path: string[]], Link>('files', {})
files.keys({ prefix: ['ada'], gte: ['ada', 1, 'a', 'b'] })
// @ts-expect-error
files.keys({ prefix: ['ada', 'a'] })
// @ts-expect-error
orders.keys({ gte: [1] })
// @ts-expect-error
orders.keys({ prefix: [1] })
// @ts-expect-error
orders.keys().seek([1])
// @ts-expect-error: only a bound may lack parts
orders.get(['ada'])
// @ts-expect-error
links.values({ lt: 1 })
// @ts-expect-error
links.clear({ prefix: 1 })
// @ts-expect-error
links.batch().del(42, { ifVersion: 1 })
// @ts-expect-error
links.entries().seek(42)
// @ts-expect-error
db.approximateSize({ prefix: 1 })
// @ts-expect-error
db.approximateSize(1, 2, { signal })
// @ts-expect-error
db.compactRange({ prefix: 1 })
// @ts-expect-error
db.compactRange(1, 2, { signal })
// @ts-expect-error
db.presplit([1, 2])

// An idempotency key belongs to a whole call.
const idempotencyKey = 'request-1'
links.put('a', link, { idempotencyKey, ttl })
links.del('a', { idempotencyKey })
links.batch().put('a', link).write({ idempotencyKey })
db.batch([putLink, putName], { idempotencyKey })
typeOf(await db.add('n', 1, { idempotencyKey })).is<number>()
// @ts-expect-error
links.put('a', 42, { idempotencyKey })
// @ts-expect-error
links.put('a', link, { idempotencyKey: 1 })
// @ts-expect-error
links.batch().put('a', link, { idempotencyKey })
// @ts-expect-error
db.touch('a', ttl, { idempotencyKey })
// @ts-expect-error
db.transaction(() => {}, { idempotencyKey })

// An encoding frees the type that it encodes, and only that one.
links.put('a', 42, { valueEncoding: 'json', ttl })
links.put(bytes, link, { keyEncoding: 'buffer' })
links.put(bytes, 42, { keyEncoding: 'buffer', valueEncoding: 'json' })
links.put('a', new Date(), { valueEncoding: dates })
links.get('a', { valueEncoding: 'buffer' }) satisfies Promise<Buffer | undefined>
typeOf(await links.get('a', { valueEncoding: dates })).is<Date | undefined>()
typeOf(await links.get(bytes, { keyEncoding: 'buffer' })).is<Link | undefined>()
typeOf(await links.keys({ keyEncoding: dates }).all()).is<Date[]>()
links.del(bytes, { keyEncoding: 'buffer' })
links.batch().put('a', 42, { valueEncoding: 'json' }).del(bytes, { keyEncoding: 'buffer' }).write({ sync: true })
links.entries().seek(bytes, { keyEncoding: 'buffer' })
db.approximateSize({ prefix: bytes, keyEncoding: 'buffer' })
db.compactRange(bytes, bytes, { keyEncoding: 'buffer' })
db.presplit([bytes], { keyEncoding: 'buffer' })
// @ts-expect-error
links.put(42, link, { valueEncoding: 'json' })
// @ts-expect-error
links.put(bytes, 42, { keyEncoding: 'buffer' })
// @ts-expect-error
links.put('a', 42, { valueEncoding: dates })

// An argument that is a tuple or a member of a union keeps its type beside the other encoding.
const shapes = db.sublevel<[string, number], { kind: 'dot' } | { kind: 'line'; length: number }>('shapes', {})
shapes.put(['a', 1], 'text', { valueEncoding: 'utf8' })
shapes.put(bytes, { kind: 'line', length: 1 }, { keyEncoding: 'buffer' })
shapes.iterator({ gte: ['a', 1], valueEncoding: dates })
db.batch([{ type: 'put', sublevel: shapes, key: ['a', 1], value: { kind: 'dot' } }, putName])

// Type arguments and typed options set the types.
declare const getOptions: GetOptions<string, number>
declare const putOptions: PutOptions<string, number>
declare const iteratorOptions: IteratorOptions<Buffer, number>
links.put<string, number>('a', 42, { ttl })
links.put('a', 42, putOptions)
links.batch<string, number>([{ type: 'put', key: 'a', value: 42 }], {})
typeOf(await links.get<string, number>('a', {})).is<number | undefined>()
typeOf(await links.get<string, number>('a', { valueEncoding: 'json' })).is<number | undefined>()
typeOf(await links.get('a', getOptions)).is<number | undefined>()
typeOf(await links.iterator(iteratorOptions).all()).is<[Buffer, number][]>()
typeOf(await open('data', { valueEncoding: 'json' }).get('a')).is<string | undefined>()
open<string, unknown>('data', { valueEncoding: 'json' }).put('a', 42, { ttl })
// @ts-expect-error
links.put<string, number>('a', link, { ttl })

// The option `sublevel` brings the types of that sublevel.
db.put('a', link, { sublevel: links })
db.put('a', link, { sublevel: links, keyEncoding: 'hex' })
db.del(1, { sublevel: names })
db.batch().put('a', link, { sublevel: links }).put(1, 'a', { sublevel: names })
typeOf(await db.get('a', { sublevel: links })).is<Link | undefined>()
typeOf(await db.keys({ sublevel: names }).all()).is<number[]>()
// @ts-expect-error
db.put('a', {}, { sublevel: links })
// @ts-expect-error
db.del('a', { sublevel: names })
// @ts-expect-error
db.batch().put('a', 'text', { sublevel: links })
// @ts-expect-error
db.session({ sublevel: links }).put('a', 'text')
// @ts-expect-error
db.transaction((tx) => tx.sublevel(links).put('a', 42, { ttl }))

// Each operation of a batch has the types of its own sublevel.
declare const operations: BatchOperation<typeof db, string, string>[]
declare const abstractOperations: AbstractBatchOperation<typeof db, string, string>[]
db.batch([])
db.batch(operations)
const linkOperations: BatchOperation<typeof db, string, Link>[] = [putLink]
db.batch(linkOperations, {})
// @ts-expect-error
links.batch<string, number>([{ type: 'put', key: 'a', value: link }], {})
db.batch([...abstractOperations, putLink], { sync: true })
db.batch([
  { type: 'put', sublevel: links, key: 'a', value: link, ttl },
  { type: 'del', sublevel: names, key: 1 },
  { type: 'check', sublevel: names, key: 2, ifVersion: 0 },
  { type: 'put', key: 'a', value: 'b' },
])
db.batch(['a', 'b'].flatMap(() => [putLink, putName]))
db.batch(['a', 'b'].map((key) => ({ type: 'del', key })))
db.batch([{ type: 'put', key: 'a', value: link }], { sublevel: links })
db.batch([{ type: 'put', key: 'a', value: 42 }], { valueEncoding: 'json' })
db.batch([{ type: 'put', key: 'a', value: 42, valueEncoding: 'json' }, putName])
// @ts-expect-error
db.batch([putName, { type: 'put', sublevel: links, key: 1, value: 'a' }])
// @ts-expect-error
db.batch([putLink, { type: 'put', key: 'a', value: link }])
// biome-ignore format: the error must be on the line after the directive.
// @ts-expect-error
db.batch([{ type: 'put', key: 'a', value: 'b' }, { type: 'put', sublevel: links, key: 'a', value: 'b' }])
// @ts-expect-error
db.batch([{ type: 'check', sublevel: names, key: 'a', ifVersion: 0 }])
// @ts-expect-error
db.batch([{ type: 'put', sublevel: links, key: 'a', value: link, tll: ttl }])
// @ts-expect-error
db.batch([{ type: 'put', key: 'a' }])

// An add fits into every kind of batch.
db.batch([
  putLink,
  { type: 'add', key: 'n', by: 1, ttl, ifVersion: 0 },
  { type: 'add', sublevel: names, key: 1, by: -1 },
])
db.batch().add('n').add(1, 2, { sublevel: names, ttl }).add(bytes, 1, { keyEncoding: 'buffer' }).put('a', 'b')
links.hooks.prewrite.add((_, batch) => batch.add({ type: 'add', sublevel: names, key: 1, by: 1 }))
// @ts-expect-error
db.batch([{ type: 'add', key: 'n' }])
// @ts-expect-error
db.batch([{ type: 'add', key: 'n', by: '1' }])
// @ts-expect-error
db.batch([{ type: 'add', sublevel: names, key: 'n', by: 1 }])
// @ts-expect-error
db.batch().add('n', 1, { sublevel: names })
// @ts-expect-error
db.batch().add('n', 1, { expiresAt: 1 })

// The methods that Cordillera adds, on a database.
remote.getEntry('a', null)
typeOf((await remote.getEntry('a', { snapshot }))?.value).is<Link | undefined>()
typeOf((await remote.getEntry('a', { valueEncoding: dates }))?.value).is<Date | undefined>()
// @ts-expect-error
remote.getEntry(42)
// @ts-expect-error
remote.getEntry('a') satisfies Promise<{ value: number } | undefined>
remote.add('a')
remote.add(bytes, 1, { keyEncoding: 'buffer' })
// @ts-expect-error
remote.add({ a: 1 })
remote.touch(bytes, ttl, { keyEncoding: 'buffer' })
// @ts-expect-error
remote.touch(42, ttl)
typeOf((await remote.entries({ prefix: 'a' }).all())[0]!.value).is<Link>()
typeOf((await remote.entries({ prefix: bytes, keyEncoding: 'buffer' }).all())[0]!.key).is<typeof bytes>()
// @ts-expect-error
remote.entries({ prefix: 1 })
remote.watch({ key: bytes, keyEncoding: 'buffer' })
// @ts-expect-error
remote.watch({ prefix: 1 })
// @ts-expect-error
remote.watch({ prefix: 1, values: false })
typeOf((await remote.mirror({ prefix: 'a' })).get('a')).is<Link | undefined>()
// @ts-expect-error
remote.mirror({ gte: 1 })
// @ts-expect-error
remote.session().put('a', 42)
remote.session({ ttl }).put('a', link)
remote.observe('leader', { valueEncoding: 'utf8' }) satisfies Observer<string>
// @ts-expect-error
remote.observe('leader') satisfies Observer<number>
remote.batch(
  [
    { type: 'put', key: 'a', value: link, ttl },
    { type: 'check', key: 'b', ifVersion: 0 },
  ],
  { sync: true },
)
// @ts-expect-error
remote.batch([{ type: 'put', key: 'a', value: 42 }], { sync: true })
// @ts-expect-error
remote.batch().put('a', 42, { ttl })
// @ts-expect-error
remote.transaction((tx) => tx.put('a', 42, { ttl }))

// The same methods on a sublevel, which declares them again.
links.getEntry('a', null)
typeOf((await links.getEntry('a', { snapshot }))?.value).is<Link | undefined>()
typeOf((await links.getEntry('a', { valueEncoding: dates }))?.value).is<Date | undefined>()
// @ts-expect-error
links.getEntry(42)
// @ts-expect-error
links.getEntry('a') satisfies Promise<{ value: number } | undefined>
links.add('a')
links.add(bytes, 1, { keyEncoding: 'buffer' })
// @ts-expect-error
links.add({ a: 1 })
typeOf(await links.update('a', (old) => old ?? link)).is<Link>()
typeOf(await links.update('a', (old) => old)).is<Link | undefined>()
const invoices = links.sublevel<string, { state: 'new' | 'paid' }>('invoices', { valueEncoding: 'json' })
invoices.update('a', (old) => old && { ...old, state: 'paid' })
invoices.update('a', (old = { state: 'new' }) => ({ ...old, state: 'paid' }), { ttl: 1 })
// @ts-expect-error
invoices.update('a', () => ({ state: 'lost' }))
links.update(bytes, (old) => old ?? link, { keyEncoding: 'buffer' })
// @ts-expect-error
links.update('a', () => 42)
// @ts-expect-error
links.update('a', async () => link)
// @ts-expect-error
links.update('a', () => link, { idempotencyKey })
links.touch(bytes, ttl, { keyEncoding: 'buffer' })
// @ts-expect-error
links.touch(42, ttl)
typeOf((await links.entries({ prefix: 'a' }).all())[0]!.value).is<Link>()
typeOf((await links.entries({ prefix: bytes, keyEncoding: 'buffer' }).all())[0]!.key).is<typeof bytes>()
// @ts-expect-error
links.entries({ prefix: 1 })
links.watch({ key: bytes, keyEncoding: 'buffer' })
// @ts-expect-error
links.watch({ prefix: 1 })
// @ts-expect-error
links.watch({ prefix: 1, values: false })
typeOf((await links.mirror({ prefix: 'a' })).get('a')).is<Link | undefined>()
// @ts-expect-error
links.mirror({ gte: 1 })
// @ts-expect-error
links.session().put('a', 42)
links.session({ ttl }).put('a', link)
links.observe('leader', { valueEncoding: 'utf8' }) satisfies Observer<string>
// @ts-expect-error
links.observe('leader') satisfies Observer<number>
links.batch(
  [
    { type: 'put', key: 'a', value: link, ttl },
    { type: 'check', key: 'b', ifVersion: 0 },
  ],
  { sync: true },
)
// @ts-expect-error
links.batch([{ type: 'put', key: 'a', value: 42 }], { sync: true })
// @ts-expect-error
links.batch().put('a', 42, { ttl })
// @ts-expect-error
links.transaction((tx) => tx.put('a', 42, { ttl }))

// The values of sessions and locks.
const session = links.session()
session.put('a', 42, { valueEncoding: 'json' })
session.campaign('leader', link)
session.campaign('leader', 'me', { valueEncoding: 'utf8' })
typeOf(await session.withLock('job', async (lock) => lock.token, { value: link })).is<number>()
// @ts-expect-error
session.put(42, link, { onLost() {} })
// @ts-expect-error
session.lock('job', { value: 42 })
// @ts-expect-error
session.withLock('job', () => {}, { value: 42 })
// @ts-expect-error
session.campaign('leader', 42)

// A transaction fits wherever a database does, but lacks the methods that it does not support.
db.transaction(async (tx) => {
  tx satisfies typeof db
  tx satisfies AbstractLevel<Format>
  tx.sublevel(links) satisfies typeof links
  typeOf(await tx.sublevel(links).get('a')).is<Link | undefined>()
  await tx.batch([putName, { ...putLink, sublevel: tx.sublevel(links) }])
  typeOf(tx.add('n')).is<Promise<void>>()
  typeOf(tx.sublevel(names).add(1, 2, { ttl })).is<Promise<void>>()
  typeOf(tx.add(1, 2, { sublevel: names })).is<Promise<void>>()
  typeOf(tx.add(bytes, 2, { keyEncoding: 'buffer' })).is<Promise<void>>()
  // @ts-expect-error
  tx.sublevel(names).add('a')
  // @ts-expect-error
  tx.transaction(() => {})
  // @ts-expect-error
  tx.sublevel('a', {}).sublevel('b', {}).watch()
  // A name needs options, because it does not tell the encodings.
  await tx.sublevel<string, Link>('links', { valueEncoding: 'json' }).put('a', link)
  // @ts-expect-error
  tx.sublevel('links').get('a')
  // @ts-expect-error
  tx.sublevel(links).sublevel(['a', 'b']).get('a')
  // @ts-expect-error
  tx.get('a', { sublevel: tx.sublevel('links') })
})
// @ts-expect-error
links.transaction((tx) => tx.touch('a', ttl))

// The type of an event says whether it has a value.
for await (const { events } of links.watch()) {
  for (const event of events) {
    typeOf(event).is<Change<string, Link>>()
    if (event.type === 'put') typeOf(event.value).is<Link>()
    else typeOf(event.value).is<undefined>()
  }
}
for await (const { events } of links.watch({ values: false })) typeOf(events).is<Change<string, undefined>[]>()

// The code of an error says what its details are.
declare const error: unknown
if (error instanceof CordilleraError) {
  if (error.code === 'VERSION_MISMATCH') typeOf(error.details.version).is<number | undefined>()
  if (error.code === 'LOCK_HELD') typeOf(error.details.holder?.token).is<number | undefined>()
  if (error.code === 'CORRUPT') typeOf(error.details?.files).is<readonly string[] | undefined>()
  if (error.code === 'UNAVAILABLE') typeOf(error.details?.rangeId).is<unknown>()
  // @ts-expect-error
  if (error.code === 'LOCK_HELD') error.details.version
  // @ts-expect-error
  if (error.code === 'NO_SUCH_CODE') throw error
}

// Everything that must be closed works with `await using`.
const resources = [db, links, snapshot, db.batch(), db.iterator(), db.keys(), db.values(), db.entries(), db.watch()]
resources satisfies AsyncDisposable[]
const others = [await db.mirror(), db.observe('leader'), session, await session.lock('job')]
others satisfies AsyncDisposable[]

// Code that was written for `abstract-level` accepts our classes.
type Format = string | Buffer | Uint8Array
remote satisfies AbstractLevel<Format, string, Link>
links satisfies AbstractLevel<Format, string, Link>
links satisfies AbstractSublevel<typeof db, Format, string, Link>
db.batch() satisfies AbstractChainedBatch<typeof db, string, string>
db.batch() satisfies ChainedBatch<typeof db, string, string>
// @ts-expect-error
remote satisfies AbstractLevel<Format, string, number>

// A value may be either a database or a sublevel.
for (const level of [remote, links]) {
  level.put('a', link, { ttl })
  level.batch([{ type: 'put', key: 'a', value: link }])
  level.batch().put('a', link).del('b')
  level.getEntry('a')
  level.watch({ prefix: 'a' })
  level.iterator()
  level.keys()
  level.values()
}

// Applications can write generic helpers and subclasses.
export async function copy<K, V>(from: Cordillera<K, V>, to: Sublevel<K, V>, key: K): Promise<V | undefined> {
  for await (const { key, value } of from.entries()) await to.put(key, value, { ttl })
  for await (const [key, value] of from.iterator({ snapshot })) {
    await to.batch([{ type: 'put', key, value }])
    await from.batch([{ type: 'put', key, value, sublevel: to }])
  }
  await to.put(key, 42, { valueEncoding: 'json' })
  return to.get(key, { snapshot })
}

export class Logged extends ClassicLevel {
  override async del(key: unknown): Promise<void> {
    return super.del(String(key))
  }
}
