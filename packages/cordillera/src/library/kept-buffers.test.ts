import { expect, it, onTestFinished } from 'vitest'
import { open } from '../index.js'

const KEY = Buffer.alloc(100, 'k')
const VALUE = Buffer.alloc(100, 'v')

/** The size of the memory that stays alive for as long as an application keeps `bytes`. */
const keptBy = (bytes: Uint8Array | undefined) => bytes?.buffer.byteLength

function openWith<V>(valueEncoding: string) {
  const db = open<Uint8Array, V>(':memory:', { keyEncoding: 'buffer', valueEncoding })
  onTestFinished(() => db.close())
  return db
}

it.each(['buffer', 'view'])('a key or value in the encoding %s keeps only its own bytes alive', async (encoding) => {
  const db = openWith<Uint8Array>(encoding)
  const watch = db.watch()
  await watch.started
  await db.put(KEY, VALUE)
  const { events } = (await watch.next()).value!
  const kept = [
    await db.get(KEY),
    db.getSync(KEY),
    ...(await db.getMany([KEY])),
    ...(await db.iterator().all()).flat(),
    ...events.flatMap((event) => (event.type === 'put' ? [event.key, event.value] : [])),
    ...[...(await db.mirror())].flat(),
    await db.transaction((tx) => tx.get(KEY)),
    await db.update(KEY, (value) => value),
  ]
  expect(kept.map(keptBy)).toEqual(Array(11).fill(100))
})

it('so does a buffer inside a msgpack value or a tuple', async () => {
  const db = openWith<{ photo: Buffer }>('msgpack')
  const level = db.sublevel<[Buffer], { photo: Buffer }>('a', { keyEncoding: 'tuple', valueEncoding: 'msgpack' })
  await level.put([KEY], { photo: VALUE })
  const [key, value] = (await level.iterator().all())[0]!
  expect([key[0], value.photo].map(keptBy)).toEqual([100, 100])
})

it('the store shares no memory of a large value with its writer or a listener', async () => {
  const db = openWith<Buffer>('buffer')
  const sublevel = db.sublevel<Uint8Array, Buffer>('a', { keyEncoding: 'buffer', valueEncoding: 'buffer' })
  const large = () => Buffer.alloc(100_000, 'v')
  const overwrite = (operations: { value: Buffer; encodedValue: Buffer }[]) => {
    for (const { value, encodedValue } of operations) for (const bytes of [value, encodedValue]) bytes.fill(0)
  }
  for (const level of [db, sublevel]) {
    const value = large()
    const written = level.put(KEY, value)
    value.fill(0)
    // A listener also hears of a write that began before it was added.
    level.on('write', overwrite)
    await written
    expect((await level.get(KEY))!.equals(large())).toBe(true)
    await level.update(KEY, large)
    expect((await level.get(KEY))!.equals(large())).toBe(true)
  }
})

it('nor with an override of _put', async () => {
  const db = openWith<Buffer>('buffer')
  const put = Reflect.get(db, '_put').bind(db)
  Reflect.set(db, '_put', (key: Buffer, value: Buffer, options: object) =>
    put(key, value, options).then(() => value.fill(0)),
  )
  await db.put(KEY, Buffer.alloc(100_000, 'v'))
  expect((await db.get(KEY))!.equals(Buffer.alloc(100_000, 'v'))).toBe(true)
})
