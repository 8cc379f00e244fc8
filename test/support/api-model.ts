import type { Changes, Cordillera, Lock } from 'cordillera'
import * as fc from 'fast-check'
import { expect } from 'vitest'

/**
 * Draws calls from the whole public API, makes them on a database, and compares each result with a
 * naive model: one map from stored keys to stored values. Bytes are `latin1` strings in the model.
 *
 * A new feature joins as a member of {@link calls} and a case of {@link ModelTestRun.#perform}.
 */

type Database = Cordillera<unknown, unknown>

interface Codec {
  readonly name: 'utf8' | 'json' | 'buffer' | 'hex'
  decode(bytes: string): unknown
}

const bufferOf = (bytes: string): Buffer => Buffer.from(bytes, 'latin1')
const UTF8: Codec = { name: 'utf8', decode: (bytes) => bufferOf(bytes).toString() }
const JSON_TEXT: Codec = { name: 'json', decode: (bytes) => JSON.parse(bytes) }
const BUFFER: Codec = { name: 'buffer', decode: bufferOf }
const HEX: Codec = { name: 'hex', decode: (bytes) => bufferOf(bytes).toString('hex') }

/** Few keys, so that calls meet. They are valid UTF-8, and some are prefixes of others. */
const TEXT_KEYS = ['', 'a', 'a\0', 'ab', 'b', '\xc3\xa9']
const BINARY_KEYS = ['', 'a', 'a\xff', 'a\xff\xff', 'b', '\xff']

/** A `prewrite` hook on `users` keeps the same keys in `index`, and counts the writes there. */
const LEVELS = {
  root: { prefix: '', keys: TEXT_KEYS, key: UTF8, value: UTF8 },
  users: { prefix: '!users!', keys: TEXT_KEYS, key: UTF8, value: JSON_TEXT },
  index: { prefix: '!index!', keys: TEXT_KEYS, key: UTF8, value: UTF8 },
  bytes: { prefix: '!bytes!', keys: BINARY_KEYS, key: BUFFER, value: BUFFER },
  nested: { prefix: '!bytes!!nested!', keys: BINARY_KEYS, key: HEX, value: JSON_TEXT },
} as const

/** The value of the hook's keys. It is a counter, so that any add to it succeeds. */
const INDEXED = '1'
const WRITES_KEY = 'writes'

type LevelName = keyof typeof LEVELS
type Levels = Record<LevelName, Database>

const DAY_MS = 86_400_000
const START_MS = Date.now()

/** The model keeps an expiry in whole days from the start. A time in the past counts as now. */
const EXPIRIES = {
  never: { options: {}, days: undefined },
  ttl: { options: { ttl: 10 * DAY_MS }, days: 10 },
  later: { options: { expiresAt: START_MS + 20 * DAY_MS }, days: 20 },
  past: { options: { expiresAt: START_MS - 30 * DAY_MS }, days: 0 },
} as const

/** Stands for the hour that the key of a session lasts. */
const SESSION_DAYS = 0.5

function daysOf(expiresAt: number | undefined): number | undefined {
  if (expiresAt === undefined) return undefined
  const days = Math.round((expiresAt - START_MS) / DAY_MS)
  return days === 0 && expiresAt > Date.now() + 60_000 ? SESSION_DAYS : days
}

const maybe = <T>(drawn: fc.Arbitrary<T>) => fc.oneof({ arbitrary: fc.constant(undefined), weight: 2 }, drawn)
const kind = <const T extends string>(...names: T[]) => fc.constantFrom(...names)
const level = kind<LevelName>('root', 'users', 'users', 'index', 'bytes', 'nested')
const key = fc.nat(TEXT_KEYS.length - 1)
/** A call goes to the sublevel itself, or to the database with the option `sublevel`. */
const place = { level, byOption: fc.boolean() }
const range = fc.record({
  lower: maybe(fc.tuple(kind('gt', 'gte'), key)),
  upper: maybe(fc.tuple(kind('lt', 'lte'), key)),
  prefix: maybe(key),
  reverse: fc.boolean(),
  limit: maybe(fc.nat(3)),
})
const operation = fc.record({
  type: kind('put', 'put', 'put', 'del', 'add', 'add'),
  level,
  key,
  /** An even value is stored as a counter. An add takes its amount from this. */
  value: fc.nat(999),
  expiry: kind('never', 'never', 'never', 'ttl', 'later', 'past'),
  condition: maybe(kind('holds', 'holds', 'fails')),
})
const check = fc.record({ level, key, condition: kind('holds', 'holds', 'fails') })
const operations = fc.array(operation, { minLength: 1, maxLength: 6 })

const write = fc.record({ kind: kind('write'), byOption: fc.boolean(), operation })
const batch = fc.record({ kind: kind('batch', 'chained'), operations, checks: fc.array(check, { maxLength: 2 }) })
const read = fc.record({
  kind: kind('get', 'has', 'getEntry', 'getMany', 'hasMany'),
  ...place,
  keys: fc.array(key, { minLength: 1, maxLength: 3 }),
  atSnapshot: fc.boolean(),
})
const scan = fc.record({
  kind: kind('iterator', 'keys', 'values', 'entries'),
  ...place,
  range,
  seek: maybe(key),
  atSnapshot: fc.boolean(),
  /** Written after the iterator is created, so it must not see this. */
  meanwhile: maybe(operation),
})
const count = fc.record({ kind: kind('count'), ...place, range, atSnapshot: fc.boolean() })
const clear = fc.record({ kind: kind('clear'), ...place, range })
/** The changes start together, so outside a transaction they share a write. */
const update = fc.record({
  kind: kind('update'),
  ...place,
  key,
  changes: fc.array(kind('adds', 'adds', 'renews', 'declines', 'throws'), { minLength: 1, maxLength: 4 }),
})
const simple = fc.oneof(write, write, batch, batch, read, read, scan, scan, count, clear, update)
const transaction = fc.record({
  kind: kind('transaction'),
  isolation: kind('snapshot', 'serializable'),
  sublevels: kind('byObject', 'byName'),
  calls: fc.array(simple, { maxLength: 8 }),
  throws: maybe(fc.constant(true)),
  /** Another writer puts this key during the first attempt. */
  rival: maybe(operation),
})
const snapshot = fc.record({ kind: kind('snapshot') })
const reshape = fc.record({ kind: kind('split', 'merge'), level, key })

const modify = fc.record({
  kind: kind('add', 'add', 'touch'),
  ...place,
  key,
  by: fc.integer({ min: -9, max: 9 }),
  hasTtl: fc.boolean(),
  bounds: fc.constantFrom<{ min?: number; max?: number }>({}, {}, { min: 0 }, { max: 300 }, { min: -5, max: 5 }),
})
/**
 * Tries or releases one of two locks. Writes use the lock that was taken last, even after its
 * release.
 */
const lock = fc.record({ kind: kind('lock', 'lock', 'release'), level: kind<LevelName>('root', 'users') })
const sessionPut = fc.record({ kind: kind('sessionPut'), operation })

const calls = fc.array(
  fc.oneof(
    { arbitrary: simple, weight: 12 },
    { arbitrary: transaction, weight: 4 },
    { arbitrary: modify, weight: 3 },
    { arbitrary: lock, weight: 2 },
    sessionPut,
    snapshot,
    reshape,
  ),
  { maxLength: 40, size: 'max' },
)
export const programs = fc.record({ watched: fc.record({ level, prefix: maybe(key) }), calls })

type Drawn<T> = T extends fc.Arbitrary<infer Value> ? Value : never
type Call = Drawn<typeof calls>[number]
type Operation = Drawn<typeof operation>

interface Entry {
  readonly value: string
  /** Undefined until its transaction commits. */
  readonly version: number | undefined
  readonly days: number | undefined
  /** Set if a transaction has only added to the key. The commit adds these to the newest value. */
  readonly additions?: readonly Addition[] | undefined
}

interface Addition {
  readonly by: number
  readonly days: number | undefined
}

/** The final state of each written key. */
type Writes = Map<string, Entry | undefined>

/** The database or one attempt of a transaction, together with what it must contain. */
interface View {
  readonly levels: Levels
  readonly data: Map<string, Entry>
  readonly attempt?: { readonly writes: Writes; readonly reads: Set<string>; hasFailed?: true }
}

export interface Target {
  readonly db: Cordillera
  /** Splits the range with this stored key there, or merges it with its neighbour. */
  reshape?(kind: 'split' | 'merge', storedKey: Buffer): Promise<void>
}

/** Empties the database and runs a program on it. Throws at the first difference. */
export async function compareWithModel(target: Target, program: Drawn<typeof programs>): Promise<void> {
  await target.db.clear()
  const run = new ModelTestRun(target)
  try {
    await run.compare(program)
  } finally {
    await run.close()
  }
}

class ModelTestRun {
  readonly #target: Target
  readonly #main: View
  /** Every committed write in order, for the watch. */
  readonly #history: [storedKey: string, entry: Entry | undefined][] = []
  readonly #resources: { close(): Promise<void> }[]
  #snapshot: { readonly real: ReturnType<Database['snapshot']>; readonly data: View['data'] } | undefined
  #version = 0
  /** Its first renewal comes after a quarter of an hour, so it changes no version. */
  readonly #session: ReturnType<Database['session']>
  readonly #held = new Map<LevelName, Lock>()
  #lastLock: Lock | undefined

  constructor(target: Target) {
    const root = target.db as Database
    const [users, index, bytes]: [Database, Database, Database] = [
      sublevelOf(root, 'users'),
      sublevelOf(root, 'index'),
      sublevelOf(root, 'bytes'),
    ]
    users.hooks.prewrite.add(({ type, key }, added) => {
      const sublevel = index as never
      added.add(type === 'del' ? { type, key, sublevel } : { type: 'put', key, value: INDEXED, sublevel })
      added.add({ type: 'add', key: WRITES_KEY, by: 1, sublevel })
    })
    this.#target = target
    this.#main = { levels: { root, users, index, bytes, nested: sublevelOf(bytes, 'nested') }, data: new Map() }
    this.#session = root.session({ ttl: 3_600_000 })
    this.#resources = [users, index, bytes, this.#session]
  }

  async compare({ watched, calls }: Drawn<typeof programs>): Promise<void> {
    const { level, prefix } = watched
    await opened(this.#main.levels)
    const selection = prefix === undefined ? {} : { prefix: keyOf(level, prefix) }
    const watch = this.#main.levels[level].watch(selection)
    const mirror = await this.#main.levels[level].mirror(selection)
    this.#resources.push(watch, mirror)
    for (const call of calls) await this.#perform(this.#main, call)

    // The watch has caught up once it reports this write.
    const last = { type: 'put', level, key: prefix ?? 0, value: 0, expiry: 'never', condition: undefined } as const
    await this.#perform(this.#main, { kind: 'write', byOption: false, operation: last })
    const items: Changes<unknown, unknown>[] = []
    for await (const item of watch) if (items.push(item) > 0 && item.version >= this.#version) break
    const start = prefix === undefined ? LEVELS[level].prefix : storedKeyOf(level, prefix)
    this.#compareWatch(level, start, items)

    // A mirror may keep an expired entry a little longer.
    await mirror.sync()
    const newest = [...new Map(this.#history)].filter(([stored]) => stored.startsWith(start))
    for (const [stored, entry] of newest) {
      const own = decodeKey(level, stored)
      const isLossy = level === 'root' && Buffer.from(own as string).toString('latin1') !== stored
      if (!isExpired(entry) && !isLossy) expect(mirror.get(own)).toEqual(entry && decodeValue(level, entry))
    }
    const all = { lower: undefined, upper: undefined, prefix: undefined, reverse: false, limit: undefined }
    const everything = { level: 'root', byOption: false, range: all, atSnapshot: false } as const
    await this.#perform(this.#main, { kind: 'entries', ...everything, seek: undefined, meanwhile: undefined })
  }

  async close(): Promise<void> {
    for (const resource of this.#resources.reverse()) await resource.close()
  }

  /** Puts arrive once, with their versions. Deletions need only leave the same keys behind. */
  #compareWatch(level: LevelName, start: string, items: readonly Changes<unknown, unknown>[]): void {
    const history = this.#history.filter(([stored]) => stored.startsWith(start))
    const text = (...parts: unknown[]) => JSON.stringify(parts)
    const expectedPuts = history.flatMap(([stored, entry]) =>
      entry && !isExpired(entry)
        ? text(entry.version, decodeKey(level, stored), decodeValue(level, entry), entry.days)
        : [],
    )
    const events = items.flatMap(({ version, events }) => events.map((event) => ({ version, ...event })))
    const isLive = ({ type, expiresAt }: (typeof events)[number]) => type === 'put' && (daysOf(expiresAt) ?? 1) > 0
    const puts = events.filter(isLive).map((put) => text(put.version, put.key, put.value, daysOf(put.expiresAt)))
    expect(puts.sort()).toEqual(expectedPuts.sort())
    const versions = items.map(({ version }) => version)
    expect(versions).toEqual([...new Set(versions)].sort((a, b) => a - b))

    const liveKeys = (changes: [string, boolean][]) => [...new Map(changes)].filter(([, isLive]) => isLive).sort()
    expect(liveKeys(events.map((event) => [text(event.key), isLive(event)]))).toEqual(
      liveKeys(history.map(([stored, entry]) => [text(decodeKey(level, stored)), !!entry && !isExpired(entry)])),
    )
  }

  async #perform(view: View, call: Call): Promise<void> {
    switch (call.kind) {
      case 'write':
        return this.#writeOne(view, call)
      case 'batch':
      case 'chained':
        return this.#batch(view, call)
      case 'get':
      case 'has':
      case 'getEntry':
      case 'getMany':
      case 'hasMany':
        return this.#read(view, call)
      case 'iterator':
      case 'keys':
      case 'values':
      case 'entries':
        return this.#scan(view, call)
      case 'count':
        return this.#count(view, call)
      case 'clear': {
        const [db, options] = receiverOf(view, call)
        await db.clear({ ...options, ...rangeOptionsOf(call) })
        const cleared = select(view.data, call).map(([stored]) => [stored, undefined] as const)
        return this.#apply(view, new Map(cleared), undefined)
      }
      case 'update':
        return this.#update(view, call)
      case 'transaction':
        return this.#transact(call)
      case 'add':
      case 'touch':
        return this.#modify(call)
      case 'lock':
      case 'release':
        return this.#lock(call)
      case 'sessionPut':
        return this.#sessionPut(call.operation)
      case 'snapshot':
        this.#snapshot = { real: view.levels.root.snapshot(), data: new Map(view.data) }
        this.#resources.push(this.#snapshot.real)
        return
      case 'split':
      case 'merge':
        return this.#target.reshape?.(call.kind, bufferOf(storedKeyOf(call.level, call.key)))
      default:
        return call satisfies never
    }
  }

  async #update(view: View, call: Drawn<typeof update>): Promise<void> {
    const { level, key } = call
    const [db, sublevel] = receiverOf(view, call)
    const stored = storedKeyOf(level, key)
    const writes: Writes = new Map()
    let entry = view.data.get(stored)
    let version: number | undefined
    const listener = view.attempt ? {} : { onVersion: (given: number) => (version = given) }
    view.attempt?.reads.add(stored)
    if (view.attempt !== undefined && call.changes.includes('throws')) view.attempt.hasFailed = true
    // A call with `onVersion` would share its write with no later call.
    const lastWrite = call.changes.findLastIndex((change) => change === 'adds' || change === 'renews')
    const checks = call.changes.map((change, i) => {
      const before = entry && decodeValue(level, entry)
      const value = JSON.stringify({ n: i, after: entry?.value.length })
      const isWrite = change === 'adds' || change === 'renews'
      if (isWrite) {
        entry = { value, version: undefined, days: change === 'renews' ? EXPIRIES.ttl.days : entry?.days }
        writes.set(stored, entry)
        if (level === 'users') runHook(view, writes, { type: 'put', key })
      }
      const result = isWrite ? decodeValue(level, { value }) : undefined
      const run = (old: unknown): unknown => {
        expect(old).toEqual(before)
        if (change === 'throws') throw new Error(change)
        return result
      }
      const expiry = change === 'renews' && EXPIRIES.ttl.options
      const options = { ...sublevel, ...(i === lastWrite && listener), ...expiry }
      const updated = db.update(keyOf(level, key), run, options)
      return change === 'throws'
        ? expect(updated).rejects.toThrow(/^throws$/)
        : expect(updated).resolves.toEqual(result)
    })
    await Promise.all(checks)
    if (writes.size > 0 && view.attempt === undefined) expect(version).toBeGreaterThan(this.#version)
    this.#apply(view, writes, version)
  }

  /** Neither runs a hook. A touch changes the version and the expiry, and watches hear nothing. */
  async #modify(call: Drawn<typeof modify>): Promise<void> {
    const [db, options] = receiverOf(this.#main, call)
    const [own, stored] = [keyOf(call.level, call.key), storedKeyOf(call.level, call.key)]
    const old = this.#main.data.get(stored)
    const { ttl } = EXPIRIES.ttl.options
    if (call.kind === 'touch') {
      const touched = db.touch(own, 3 * ttl, options)
      if (old === undefined) return expect(touched).rejects.toMatchObject({ code: 'KEY_NOT_FOUND' })
      this.#version = await touched
      this.#main.data.set(stored, { value: old.value, version: this.#version, days: 3 * EXPIRIES.ttl.days })
      return
    }
    const added = db.add(own, call.by, { ...options, ...call.bounds, ...(call.hasTtl && { ttl }) })
    const sum = Number(old?.value ?? 0) + call.by
    if (Number.isNaN(sum)) return expect(added).rejects.toMatchObject({ code: 'NOT_AN_INTEGER' })
    const { min = sum, max = sum } = call.bounds
    if (sum < min || sum > max) return expect(added).rejects.toMatchObject({ code: 'OUT_OF_BOUNDS' })
    expect(await added).toBe(sum)
    const days = old === undefined && call.hasTtl ? EXPIRIES.ttl.days : old?.days
    await this.#applyWritten(call, { value: String(sum), version: undefined, days })
  }

  async #sessionPut(operation: Operation): Promise<void> {
    const { key, value } = argumentsOf(this.#main, operation)
    await this.#session.put(key, value, receiverOf(this.#main, { level: operation.level, byOption: true })[1])
    await this.#applyWritten(operation, { value: storedValueOf(operation), version: undefined, days: SESSION_DAYS })
  }

  /** For the calls that do not report their version. */
  async #applyWritten({ level, key }: { level: LevelName; key: number }, entry: Entry): Promise<void> {
    const { version } = (await this.#main.levels[level].getEntry(keyOf(level, key)))!
    expect(version).toBeGreaterThan(this.#version)
    this.#apply(this.#main, new Map([[storedKeyOf(level, key), entry]]), version)
  }

  async #lock({ kind, level }: Drawn<typeof lock>): Promise<void> {
    const held = this.#held.get(level)
    const [, options] = receiverOf(this.#main, { level, byOption: true })
    if (kind === 'release') {
      await held?.release()
      this.#held.delete(level)
    } else if (held === undefined) {
      const taken = await this.#session.campaign('lock', level, { wait: 0, ...options })
      expect(taken.token).toBeGreaterThan(this.#lastLock?.token ?? 0)
      this.#held.set(level, taken)
      this.#lastLock = taken
    } else {
      const refusal = { code: 'LOCK_HELD', details: { holder: { token: held.token } } }
      await expect(this.#session.lock('lock', { wait: 0, ...options })).rejects.toMatchObject(refusal)
    }
    const leaders = this.#main.levels[level].observe('lock')
    this.#resources.push(leaders)
    const token = this.#held.get(level)?.token
    expect((await leaders.next()).value).toEqual(token && { value: level, token })
  }

  async #writeOne(view: View, { operation, byOption }: Drawn<typeof write>): Promise<void> {
    if (operation.type === 'add' && view.attempt === undefined) {
      const { by, days } = additionOf(operation)
      return this.#modify({ ...operation, kind: 'add', byOption, by, hasTtl: days !== undefined, bounds: {} })
    }
    if (withoutDoubtfulAdds(view, [operation]).length === 0) return
    const [db, sublevel] = receiverOf(view, { level: operation.level, byOption })
    const { key, value, options } = argumentsOf(view, operation)
    const writes = writesOf(view, [operation])
    if (operation.level === 'users') runHook(view, writes, operation)
    return this.#write(view, writes, [operation], (listener) => {
      const all = { ...sublevel, ...options, ...listener }
      if (operation.type === 'add') return db.add(key, additionOf(operation).by, all)
      return operation.type === 'put' ? db.put(key, value, all) : db.del(key, all)
    })
  }

  /** As in Level, a batch on the database skips the hooks of its operations' sublevels. */
  async #batch(view: View, call: Drawn<typeof batch>): Promise<void> {
    const { root } = view.levels
    // A key with a condition may appear only once in a batch.
    const named = [...call.operations, ...call.checks].map(({ level, key }) => storedKeyOf(level, key))
    const isAlone = ({ level, key }: Drawn<typeof check> | Operation) =>
      named.filter((stored) => stored === storedKeyOf(level, key)).length === 1
    const checks = call.kind === 'batch' && view.attempt === undefined ? call.checks.filter(isAlone) : []
    const drawn = call.operations.map((one) => (isAlone(one) ? one : { ...one, condition: undefined }))
    const operations = withoutDoubtfulAdds(view, drawn)
    if (operations.length === 0) return
    const sublevelOf = ({ level }: { level: LevelName }) => receiverOf(view, { level, byOption: true })[1]
    return this.#write(view, writesOf(view, operations), [...operations, ...checks], (listener) => {
      const chained = call.kind === 'chained' ? root.batch() : undefined
      const listed: object[] = checks.map((one) => ({
        type: 'check',
        key: keyOf(one.level, one.key),
        ...sublevelOf(one),
        ...conditionOf(view, one),
      }))
      for (const one of operations) {
        const { key, value, options } = argumentsOf(view, one)
        const all = { ...sublevelOf(one), ...options }
        const { by } = additionOf(one)
        const operand = { put: { value }, add: { by }, del: {} }[one.type]
        if (chained === undefined) listed.push({ type: one.type, key, ...operand, ...all })
        else if (one.type === 'add') chained.add(key, by, all)
        else if (one.type === 'put') chained.put(key, value, all)
        else chained.del(key, all)
      }
      return chained?.write(listener) ?? root.batch(listed as never[], listener)
    })
  }

  async #write(
    view: View,
    writes: Writes,
    conditions: readonly Pick<Operation, 'level' | 'key' | 'condition'>[],
    start: (listener: object) => Promise<unknown>,
  ): Promise<void> {
    let version: number | undefined
    const lock = view.attempt ? undefined : this.#lastLock
    const fence = lock && { while: lock }
    const written = start(view.attempt ? {} : { onVersion: (given: number) => (version = given), ...fence })
    if (lock !== undefined && ![...this.#held.values()].includes(lock)) {
      await expect(written).rejects.toMatchObject({ code: 'LOCK_LOST' })
      this.#lastLock = undefined
      return this.#write(view, writes, conditions, start)
    }
    const failing = view.attempt ? [] : conditions.filter(({ condition }) => condition === 'fails')
    const spoiled = [...writes].flatMap(([stored, entry]) => (entry?.value === 'NaN' ? stored : []))
    if (failing.length === 0 && spoiled.length === 0) {
      await written
      if (view.attempt === undefined) expect(version).toBeGreaterThan(this.#version)
      return this.#apply(view, writes, version)
    }
    const error = await written.then(() => undefined).catch((thrown) => thrown)
    expect(error).toMatchObject({ code: expect.stringMatching(/^(VERSION_MISMATCH|NOT_AN_INTEGER)$/) })
    const named = Buffer.from(error.details.key).toString('latin1')
    if (error.code === 'NOT_AN_INTEGER') return expect(spoiled).toContain(named)
    expect(failing.map(({ level, key }) => storedKeyOf(level, key))).toContain(named)
    expect(error.details.version).toBe(view.data.get(named)?.version ?? 0)
  }

  #apply(view: View, writes: Writes, version: number | undefined): void {
    this.#version = version ?? this.#version
    for (const [stored, written] of writes) {
      const newest = view.attempt ? undefined : written?.additions?.reduce(sumOf, view.data.get(stored))
      const entry = written && { ...(newest ?? written), version }
      // A transaction sees all its own writes, because none expires before the commit.
      if (entry === undefined || (isExpired(entry) && view.attempt === undefined)) view.data.delete(stored)
      else view.data.set(stored, entry)
      if (view.attempt === undefined) this.#history.push([stored, entry])
      else view.attempt.writes.set(stored, entry)
    }
  }

  /** Returns the data that a read must see, and the options that select it. */
  #sourceOf(view: View, atSnapshot: boolean): [View['data'], object] {
    if (!atSnapshot || view.attempt !== undefined || this.#snapshot === undefined) return [view.data, {}]
    return [this.#snapshot.data, { snapshot: this.#snapshot.real }]
  }

  async #read(view: View, call: Drawn<typeof read>): Promise<void> {
    const [db, sublevel] = receiverOf(view, call)
    const [data, snapshot] = this.#sourceOf(view, call.atSnapshot)
    const options = { ...sublevel, ...snapshot }
    const drawn = call.kind.endsWith('Many') ? call.keys : call.keys.slice(0, 1)
    const keys = drawn.map((key) => keyOf(call.level, key))
    const entries = drawn.map((key) => data.get(storedKeyOf(call.level, key)))
    const values = entries.map((entry) => entry && decodeValue(call.level, entry))
    for (const key of drawn) view.attempt?.reads.add(storedKeyOf(call.level, key))
    if (call.kind === 'get') expect(await db.get(keys[0], options)).toEqual(values[0])
    if (call.kind === 'has') expect(await db.has(keys[0], options)).toBe(entries[0] !== undefined)
    if (call.kind === 'getMany') expect(await db.getMany(keys, options)).toEqual(values)
    if (call.kind === 'hasMany') expect(await db.hasMany(keys, options)).toEqual(entries.map(Boolean))
    if (call.kind === 'getEntry')
      expect(inDays(await db.getEntry(keys[0], options))).toEqual(entries[0] && describe(call.level, entries[0]))
  }

  async #scan(view: View, call: Drawn<typeof scan>): Promise<void> {
    const { kind, level, seek, meanwhile } = call
    const [db, sublevel] = receiverOf(view, call)
    const [data, snapshot] = this.#sourceOf(view, call.atSnapshot)
    const options = { ...sublevel, ...snapshot, ...rangeOptionsOf(call) }
    if (kind === 'entries') {
      const found = []
      for await (const entry of db.entries(options)) found.push(inDays(entry))
      const expected = select(data, call).map(([stored, entry]) => ({
        key: decodeKey(level, stored),
        ...describe(level, entry),
      }))
      return expect(found).toEqual(expected)
    }
    const rows = select(data, call, seek === undefined ? undefined : storedKeyOf(level, seek))
    for (const [stored] of rows) view.attempt?.reads.add(stored)
    const iterator = db[kind as 'iterator'](options)
    if (seek !== undefined) iterator.seek(keyOf(level, seek))
    if (meanwhile !== undefined) await this.#writeOne(view, { kind: 'write', byOption: false, operation: meanwhile })
    const pairs = rows.map(([stored, entry]) => [decodeKey(level, stored), decodeValue(level, entry)])
    expect(await iterator.all()).toEqual(
      kind === 'iterator' ? pairs : pairs.map((pair) => pair[kind === 'keys' ? 0 : 1]),
    )
  }

  async #count(view: View, call: Drawn<typeof count>): Promise<void> {
    const [db, sublevel] = receiverOf(view, call)
    const [data, snapshot] = this.#sourceOf(view, call.atSnapshot)
    const selection = { level: call.level, range: { ...call.range, limit: undefined } }
    const rows = select(data, selection)
    for (const [stored] of rows) view.attempt?.reads.add(stored)
    const options = { ...sublevel, ...snapshot, ...rangeOptionsOf(selection), reverse: undefined }
    expect(await db.count(options as object)).toBe(rows.length)
  }

  async #transact({ isolation, sublevels, calls, throws, rival }: Drawn<typeof transaction>): Promise<void> {
    const main = this.#main
    const attempts: NonNullable<View['attempt']>[] = []
    const rollback = new Error('roll back')
    let version: number | undefined
    const run = async (tx: Database): Promise<string> => {
      // A sublevel that is made from its name would lack the hook of `users`.
      const within = (parent: Database, name: Exclude<LevelName, 'root'>): Database =>
        sublevels === 'byName' && name !== 'users'
          ? sublevelOf(parent, name)
          : (tx.sublevel(main.levels[name] as never) as never)
      const [users, index, bytes] = [within(tx, 'users'), within(tx, 'index'), within(tx, 'bytes')]
      const levels = { root: tx, users, index, bytes, nested: within(bytes, 'nested') }
      await opened(levels)
      const view = { levels, data: new Map(main.data), attempt: { writes: new Map(), reads: new Set<string>() } }
      if (attempts.push(view.attempt) === 1 && rival !== undefined) {
        // It writes a counter, so that the transaction's adds still succeed.
        const operation = {
          ...rival,
          type: 'put',
          value: 2 * rival.value,
          expiry: 'never',
          condition: undefined,
        } as const
        await this.#writeOne(main, { kind: 'write', byOption: false, operation })
      }
      for (const call of calls) await this.#perform(view, call)
      if (throws) throw rollback
      return 'result'
    }
    const outcome = await main.levels.root
      .transaction(run, { isolation, onVersion: (given) => (version = given) })
      .catch((error) => {
        if (error === rollback) return 'rolled back'
        return error.cause?.message === 'throws' ? 'ended by a call' : Promise.reject(error)
      })
    expect(outcome).toBe(throws ? 'rolled back' : attempts[0]!.hasFailed ? 'ended by a call' : 'result')
    if (outcome !== 'result') return

    const { writes, reads } = attempts[0]!
    const contested = rival && storedKeyOf(rival.level, rival.key)
    const isChecked = (stored: string) =>
      writes.has(stored)
        ? writes.get(stored)?.additions === undefined || reads.has(stored)
        : isolation === 'serializable' && reads.has(stored)
    if (contested === undefined) expect(attempts).toHaveLength(1)
    else if (writes.size > 0 && isChecked(contested)) expect(attempts).toHaveLength(2)
    const committed = attempts.at(-1)!.writes
    if (committed.size > 0) expect(version).toBeGreaterThan(this.#version)
    this.#apply(main, committed, version)
  }
}

const storedKeyOf = (level: LevelName, key: number): string => LEVELS[level].prefix + LEVELS[level].keys[key]
const decodeKey = (level: LevelName, stored: string) =>
  LEVELS[level].key.decode(stored.slice(LEVELS[level].prefix.length))
const decodeValue = (level: LevelName, { value }: Pick<Entry, 'value'>) => LEVELS[level].value.decode(value)
const keyOf = (level: LevelName, key: number): unknown => decodeKey(level, storedKeyOf(level, key))
const storedValueOf = ({ value }: Operation): string => JSON.stringify(value % 2 === 0 ? value : { n: value })
const isExpired = (entry: Entry | undefined): boolean => entry?.days === 0

/** As in Level, an iterator of a sublevel that is still opening takes its snapshot only later. */
async function opened(levels: Levels): Promise<void> {
  for (const level of Object.values(levels)) await level.open({ passive: true })
}

function receiverOf(view: View, { level, byOption }: { level: LevelName; byOption: boolean }): [Database, object] {
  return byOption && level !== 'root' ? [view.levels.root, { sublevel: view.levels[level] }] : [view.levels[level], {}]
}

/** A transaction takes no conditions, because it checks its writes itself. */
function conditionOf(view: View, { level, key, condition }: Pick<Operation, 'level' | 'key' | 'condition'>): object {
  if (condition === undefined || view.attempt !== undefined) return {}
  const version = view.data.get(storedKeyOf(level, key))?.version ?? 0
  return { ifVersion: condition === 'holds' ? version : version === 0 ? 1 : 0 }
}

function argumentsOf(view: View, operation: Operation) {
  const { type, level, key, expiry } = operation
  const hasExpiry = type === 'put' || (type === 'add' && expiry === 'ttl')
  const options = { ...(hasExpiry && EXPIRIES[expiry].options), ...conditionOf(view, operation) }
  return { key: keyOf(level, key), value: decodeValue(level, { value: storedValueOf(operation) }), options }
}

function writesOf(view: View, operations: readonly Operation[]): Writes {
  const writes: Writes = new Map()
  for (const one of operations) {
    const stored = storedKeyOf(one.level, one.key)
    const entry = { value: storedValueOf(one), version: undefined, days: EXPIRIES[one.expiry].days }
    if (one.type === 'add') addTo(view, writes, stored, additionOf(one))
    else writes.set(stored, one.type === 'put' ? entry : undefined)
  }
  return writes
}

/** Adds what the hook of `users` does for one operation. */
function runHook(view: View, writes: Writes, { type, key }: Pick<Operation, 'type' | 'key'>): void {
  const indexed = { value: INDEXED, version: undefined, days: undefined }
  writes.set(storedKeyOf('index', key), type === 'del' ? undefined : indexed)
  addTo(view, writes, LEVELS.index.prefix + WRITES_KEY, { by: 1, days: undefined })
}

function additionOf({ value, expiry }: Operation): Addition {
  return { by: value - 500, days: expiry === 'ttl' ? EXPIRIES.ttl.days : undefined }
}

/** The value is `NaN` if the old one is not a counter. */
function sumOf(old: Entry | undefined, { by, days }: Addition): Entry {
  return { value: String(Number(old?.value ?? 0) + by), version: undefined, days: old ? old.days : days }
}

function addTo(view: View, writes: Writes, stored: string, addition: Addition): void {
  const old = writes.has(stored) ? writes.get(stored) : view.data.get(stored)
  const earlier = writes.has(stored) || view.attempt?.writes.has(stored) ? old?.additions : []
  writes.set(stored, { ...sumOf(old, addition), additions: view.attempt && earlier && [...earlier, addition] })
}

/**
 * Leaves out the adds that would fail at a moment that the model cannot tell: in a transaction, or
 * before another operation on their key.
 */
function withoutDoubtfulAdds(view: View, operations: readonly Operation[]): Operation[] {
  const kept: Operation[] = []
  for (const [i, one] of operations.entries()) {
    const stored = storedKeyOf(one.level, one.key)
    const fails = writesOf(view, [...kept, one]).get(stored)?.value === 'NaN'
    const isLast = operations.findLastIndex(({ level, key }) => storedKeyOf(level, key) === stored) === i
    if (!fails || (isLast && view.attempt === undefined)) kept.push(one)
  }
  return kept
}

interface Selection {
  readonly level: LevelName
  readonly range: Drawn<typeof range>
}

function rangeOptionsOf({ level, range: { lower, upper, prefix, reverse, limit } }: Selection): object {
  const bounds = [lower, upper].flatMap((bound) => (bound ? [[bound[0], keyOf(level, bound[1])]] : []))
  return {
    ...Object.fromEntries(bounds),
    ...(prefix !== undefined && { prefix: keyOf(level, prefix) }),
    ...(limit !== undefined && { limit }),
    reverse,
  }
}

/** As in Level, a seek to a key outside the range ends the iterator. */
function select(data: View['data'], { level, range }: Selection, seek?: string): [string, Entry][] {
  const { lower, upper, prefix, reverse, limit } = range
  const isWithin = (stored: string): boolean =>
    stored.startsWith(prefix === undefined ? LEVELS[level].prefix : storedKeyOf(level, prefix)) &&
    [lower, upper].every((bound) => {
      if (bound === undefined) return true
      const edge = storedKeyOf(level, bound[1])
      return { gt: stored > edge, gte: stored >= edge, lt: stored < edge, lte: stored <= edge }[bound[0]]
    })
  const isReached = (stored: string) =>
    seek === undefined || (isWithin(seek) && (reverse ? stored <= seek : stored >= seek))
  const rows = [...data].filter(([stored]) => isWithin(stored) && isReached(stored))
  return rows.sort(([a], [b]) => (a < b !== reverse ? -1 : 1)).slice(0, limit)
}

/** What `getEntry` must return, after {@link inDays}. */
function describe(level: LevelName, entry: Entry): object {
  return { value: decodeValue(level, entry), version: entry.version ?? expect.any(Number), expiresAt: entry.days }
}

function inDays<T extends { readonly expiresAt?: number | undefined }>(entry: T | undefined) {
  return entry && { ...entry, expiresAt: daysOf(entry.expiresAt) }
}

function sublevelOf(parent: Database, name: Exclude<LevelName, 'root'>): Database {
  return parent.sublevel(name, { keyEncoding: LEVELS[name].key.name, valueEncoding: LEVELS[name].value.name }) as never
}
