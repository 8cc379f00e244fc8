import { runInNewContext } from 'node:vm'
import { ClassicLevel } from 'classic-level'
import { type Cordillera, connect, open } from 'cordillera'
import { expect, test } from 'vitest'
import { closedAfterTest, scratchDirectory, startCluster, startOwner } from './support/scratch.ts'

/**
 * Each way to write must store the same bytes as `put` of `classic-level`, for each encoding and
 * each sample, as a key and as a value. To extend the test, add a row to one of the three tables.
 */

/** Returns eight bytes in the middle of a larger buffer. */
const placed = (text: string): Uint8Array =>
  Buffer.from(new Uint8Array(Buffer.from(`12345678${text}1234`)).buffer, 8, 8)
const viewAs =
  (View: new (buffer: ArrayBuffer, offset: number, length: number) => object, length: number) => (text: string) =>
    new View(placed(text).buffer as ArrayBuffer, 8, length)

/** Each sample is made from eight digits that no other case has, so that the keys differ. */
const SAMPLES: Record<string, (digits: string) => unknown> = {
  text: (digits) => digits,
  'text with half of a surrogate pair': (digits) => `${digits}é\ud800`,
  number: Number,
  array: (digits) => [digits],
  'object that resembles a view': (digits) => ({
    buffer: placed(digits).buffer,
    length: 8,
    toString: () => digits,
    digits,
  }),
  promise: (digits) => Object.assign(Promise.resolve(digits), { toString: () => digits, digits }),
  Buffer: placed,
  'Buffer that is not UTF-8': (digits) => Buffer.from(`${digits}\xff\0`, 'latin1'),
  'large Buffer': (digits) => Buffer.alloc(40_000, digits),
  Uint8Array: viewAs(Uint8Array, 8),
  Float32Array: viewAs(Float32Array, 2),
  DataView: viewAs(DataView, 8),
  ArrayBuffer: (digits) => new Uint8Array(placed(digits)).buffer,
  'Uint16Array of another realm': viewAs(runInNewContext('Uint16Array'), 4),
}

const scratch = Buffer.alloc(8)
const custom = (name: string, format: string, encode: (data: unknown) => unknown) => ({
  name,
  format,
  encode,
  decode: (data: unknown) => data,
})

const ENCODINGS = [
  ...['utf8', 'buffer', 'view', 'hex', 'base64', 'json'].map((name) => ({ name, option: name })),
  ...[
    ...['utf8', 'buffer', 'view'].map((format) => custom(`unchanged-${format}`, format, (data) => data)),
    custom('reused-buffer', 'buffer', (data) => scratch.fill(bytesOf(data) ?? String(data))),
  ].map((option) => ({ name: option.name, option })),
]

interface Write {
  readonly key: unknown
  readonly value: unknown
  // biome-ignore lint/suspicious/noExplicitAny: the point is to pass what the types forbid.
  readonly options: any
}

type Db = Cordillera<unknown, unknown>
const operationOf = ({ key, value, options }: Write) => ({ type: 'put' as const, key, value, ...options })

/** Each way calls `write` synchronously or later. The caller overwrites the buffers right after it. */
type Way = (db: Db, write: <Result>(call: (write: Write) => Result) => Result) => unknown

/** The keys of a way whose name mentions a sublevel begin with `!a!!b!`. */
const WAYS: Record<string, Way> = {
  put: (db, write) => write(({ key, value, options }) => db.put(key, value, options)),
  batch: (db, write) => write((one) => db.batch([operationOf(one)])),
  'chained batch': (db, write) => write(({ key, value, options }) => db.batch().put(key, value, options)).write(),
  'put on a sublevel that is opening': (db, write) =>
    write(({ key, value, options }) => db.sublevel('a').sublevel<unknown, unknown>('b', {}).put(key, value, options)),
  'batch on a sublevel that is opening': (db, write) =>
    write((one) => db.sublevel(['a', 'b']).batch([operationOf(one)])),
  'batch with the option sublevel': (db, write) =>
    write((one) => db.batch([{ ...operationOf(one), sublevel: db.sublevel(['a', 'b']) }])),
  'hook of a chained batch on a sublevel': async (db, write) => {
    const sublevel = db.sublevel(['a', 'b'])
    await sublevel.open()
    sublevel.hooks.prewrite.add((_, batch) => write((one) => batch.add(operationOf(one))))
    try {
      await sublevel.batch().del('absent').write()
    } catch (error) {
      throw (error as Error).cause ?? error
    }
  },
  transaction: (db, write) => db.transaction((tx) => write(({ key, value, options }) => tx.put(key, value, options))),
  update: (db, write) =>
    write(({ key, value, options }) => {
      // The function runs later, so it needs a value that nobody overwrites.
      const encoding = db.valueEncoding(options.valueEncoding)
      const encoded = encoding.encode(value)
      return db.update(key, () => encoded, { ...options, valueEncoding: encoding.format })
    }),
}

function bytesOf(data: unknown): Buffer | undefined {
  if (ArrayBuffer.isView(data)) return Buffer.from(data.buffer, data.byteOffset, data.byteLength)
  return data instanceof ArrayBuffer ? Buffer.from(data) : undefined
}

const CASES = ENCODINGS.flatMap((encoding) =>
  Object.keys(SAMPLES).flatMap((sample) => (['key', 'value'] as const).map((role) => ({ encoding, sample, role }))),
)
  // These would be too long as keys, or would all have the same JSON.
  .filter(({ sample, role }) => role === 'value' || sample !== 'large Buffer')
  .filter(
    ({ encoding, sample, role }) =>
      role === 'value' || encoding.name !== 'json' || !/DataView|ArrayBuffer/.test(sample),
  )
  .map(({ encoding, sample, role }, index) => {
    const name = `${sample} as a ${role} with ${encoding.name}`
    const create = (): unknown => SAMPLES[sample]!(String(10_000_000 + index))
    const writeOf = (data: unknown): Write => ({
      key: name,
      value: name,
      [role]: data,
      options: { [`${role}Encoding`]: encoding.option },
    })
    // These are the deliberate differences. Here, `classic-level` stores an empty or a lossy value.
    const isJunk = typeof create() !== 'string' && bytesOf(create()) === undefined
    const isRefused =
      sample === 'promise' ||
      (encoding.name === 'json' && /DataView|ArrayBuffer|resembles a view/.test(sample)) ||
      (/hex|base64/.test(encoding.name) && /surrogate/.test(sample)) ||
      (encoding.name.startsWith('unchanged') &&
        (isJunk || (encoding.name.endsWith('utf8') && /not UTF-8/.test(sample))))
    // And here, it stores a text such as `[object ArrayBuffer]`, unless it gets the bytes as a `Buffer`.
    const needsBuffer = encoding.name !== 'json' && (sample === 'ArrayBuffer' || /hex|base64/.test(encoding.name))
    return { name, create, writeOf, isRefused, classic: (needsBuffer && bytesOf(create())) || create() }
  })

const HEX = { keyEncoding: 'hex', valueEncoding: 'hex' }

async function storedByClassicLevel(): Promise<[string, string][]> {
  const db = closedAfterTest(new ClassicLevel<unknown, unknown>(scratchDirectory()))
  const accepted = CASES.filter(({ isRefused }) => !isRefused)
  for (const { key, value, options } of accepted.map(({ writeOf, classic }) => writeOf(classic)))
    await db.put(key, value, options)
  const entries = await db.iterator<string, string>(HEX).all()
  expect(entries).toHaveLength(accepted.length)
  return entries
}

async function compare(db: Db, neighbour: Db): Promise<void> {
  const expected = await storedByClassicLevel()
  await db.open()
  for (const [name, way] of Object.entries(WAYS)) {
    const failures = await Promise.all(
      CASES.map(async ({ name, create, writeOf }) => {
        const write = <Result>(call: (write: Write) => Result): Result => {
          const data = create()
          const result = call(writeOf(data))
          bytesOf(data)?.fill('x')
          return result
        }
        try {
          await way(db, write)
          return []
        } catch (error) {
          return [`${name}: ${(error as { code?: string }).code ?? error}`]
        }
      }),
    )
    const refused = CASES.filter(({ isRefused }) => isRefused).map(({ name }) => `${name}: BAD_REQUEST`)
    expect(failures.flat(), name).toEqual(refused)
    const level = name.includes('sublevel') ? db.sublevel<unknown, unknown>(['a', 'b'], {}) : db
    expect(await (level as Db).iterator(HEX).all(), name).toEqual(expected)

    await neighbour.batch(['a', 'b'].map((key) => ({ type: 'put', key, value: name })))
    expect(await neighbour.values().all()).toEqual([name, name])

    // Deleting by the same samples shows that bounds and keys become the same bytes.
    const keys = CASES.filter(({ isRefused }) => !isRefused).map(({ writeOf, create }) => writeOf(create()))
    await Promise.all(
      keys.map(({ key, options }) => level.clear({ gte: key, lte: key, keyEncoding: options.keyEncoding })),
    )
    expect(await db.keys().all(), name).toEqual([])
  }
}

const embedded = (): Db => closedAfterTest(open(scratchDirectory()))

test('open() stores the same bytes as classic-level', () => compare(embedded(), embedded()))

test('a sharer stores the same bytes as classic-level', async () => {
  await compare(closedAfterTest(open(await startOwner())), embedded())
})

test('connect() stores the same bytes as classic-level', async () => {
  const { nodes } = await startCluster({ nodes: 1, initialRanges: 1 })
  await compare(closedAfterTest(connect(nodes[0]!.peerAddress)), embedded())
})
