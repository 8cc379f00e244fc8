import assert from 'node:assert/strict'
import { inspect } from 'node:util'
import { SeededRandom } from '@cordillera/base'
import type { Cordillera } from 'cordillera'
import { type Call, CallHistory, type Entries } from './call-history.ts'

/**
 * An application that has a bad day. It makes overlapping calls, while `close()`, `open()`, aborts
 * and outages strike between them, and inside transactions, iterators, hooks and listeners.
 *
 * Each call must take effect exactly as it was written, or fail with an error that tells the truth.
 * This file judges errors and times, and `call-history.ts` judges the data. The sibling
 * `api-model.ts` has many more options, but makes one call at a time.
 */

type Database = Cordillera<string, unknown>

export interface Outage {
  readonly name: string
  /** After this time, the client knows that it has no connection, so it cannot send anything. */
  readonly totalAfterMs?: number
  begin(): unknown
  end(): unknown
}

export interface Target {
  /** Each call returns a new database on the same data. */
  create(): Cordillera
  readonly outages: readonly Outage[]
  /** Besides a few promise jobs or one turn, the application pauses for one of these times. */
  readonly pausesMs: readonly number[]
  /** The longest time that a call may take. */
  readonly deadlineMs: number
  /** The longest time for what must happen at once. Real time is too unsteady to have one. */
  readonly atOnceMs?: number
  /** Whether calls may give up because of an outage. Without a cluster, they wait instead. */
  readonly givesUp?: 'after an outage' | 'at any time'
  /** Ends the target's own faults, and gives late writes the time to arrive. */
  calmDown?(): Promise<void>
}

/** Each level has its own encoding, so a write that has lost it stores something else. */
const LEVELS = {
  root: { prefix: '', encode: String, valueOf: (id: number) => `w${id}` },
  /** A `prewrite` hook keeps the same keys in the sublevel `index`. */
  users: { prefix: '!users!', encode: JSON.stringify, valueOf: (id: number) => ({ id }) },
  nested: { prefix: '!outer!!nested!', encode: JSON.stringify, valueOf: (id: number) => [id] },
} as const

type LevelName = keyof typeof LEVELS
type Levels = Record<LevelName, Database>

const LEVEL_NAMES = ['root', 'users', 'users', 'nested'] as const
/** Calls meet on these keys. All other keys have one writer, so that no later write hides it. */
const SHARED_KEYS = ['a', 'b']
/** Exist from the start, so that a deletion leaves a trace. */
const OLD_KEYS = ['old-1', 'old-2', 'old-3', 'old-4', 'old-5', 'old-6']
const STEPS = 40
const STRIKES = ['close', 'close and open', 'open', 'sublevel', 'abort', 'abort all', 'outage'] as const
/** How long `close()` may take after the last call. A client also takes leave of its cluster. */
const CLOSE_MS = 2_000
/** How long a line stands still in an outage: one holder overruns its 8 s, and the next one fails. */
const LINE_MS = 8_000 + 30_000
const CLOSED_CODES = /^LEVEL_(DATABASE|ITERATOR|BATCH|SNAPSHOT)_NOT_OPEN$/
const ROLLED_BACK = Object.assign(new Error('roll back'), { code: 'ROLLED_BACK' })

interface Operation {
  readonly level: LevelName
  readonly key: string
  /** Undefined for a deletion. */
  readonly value: unknown
  /** Adds the value to a counter that nobody else writes, so a second effect would double it. */
  readonly isAdd?: true
}

/** A call while it runs. */
interface Running {
  readonly call: Call
  /** Empty, or with the call's signal. */
  readonly options: { readonly signal?: AbortSignal }
  /** `isUnsent` says that the call's write cannot have left the process. */
  abort(isUnsent?: boolean): void
  /** Each call inside a transaction, and its commit, has a deadline of its own. */
  beginStep(): void
}

/** Runs the application of this seed, and returns its calls. Throws with a log if one was wrong. */
export function runLifecycle(target: Target, seed: number): Promise<readonly Call[]> {
  return new RandomLifecycleTest(target, seed).run()
}

/**
 * Runs the first `count` seeds, or those in `CORDILLERA_SEEDS`. Real timing differs from run to
 * run, and so do the calls that follow from it. So a replay may take several attempts.
 */
export async function inRealTime(count: number, targetOf: () => RealTarget | Promise<RealTarget>): Promise<void> {
  const [first = 1, last = first] = (process.env.CORDILLERA_SEEDS || `1..${count}`).split('..').map(Number)
  for (let seed = first; seed <= last; seed++) {
    await runLifecycle({ pausesMs: [1, 1, 2, 5], deadlineMs: 40_000, ...(await targetOf()) }, seed).catch((cause) => {
      throw new Error(`Seed ${seed} failed. Run it alone, several times: CORDILLERA_SEEDS=${seed}`, { cause })
    })
  }
}

type RealTarget = Omit<Target, 'pausesMs' | 'deadlineMs' | 'atOnceMs'>

class RandomLifecycleTest {
  readonly #target: Target
  readonly #seed: number
  readonly #random: SeededRandom
  /** Each seed leaves some kinds out, because a closed database hides what the others would do. */
  readonly #strikes: readonly (typeof STRIKES)[number][]
  readonly #history = new CallHistory()
  readonly #pending = new Set<Promise<unknown>>()
  readonly #abortable = new Set<Running>()
  readonly #oldKeys = [...OLD_KEYS]
  /** The position in the log at which each call was aborted. */
  readonly #abortedAt = new Map<Call, number>()
  readonly #watches: { close(): unknown }[] = []
  #db!: Database
  #levels!: Levels
  #sublevels: Database[] = []
  /** The call whose code is running, for a hook to abort. */
  #current: Running | undefined
  #outage: { readonly kind: Outage; totalFromMs: number } | undefined
  /** Outages begin and end one after the other. */
  #outageChanges: Promise<unknown> = Promise.resolve()
  #hasHadOutage = false
  #closes = 0
  #pendingCloses = 0
  #statusChangedMs = 0
  #lastStepMs = 0
  #writes = 0
  #hasPostopenHook = false
  #isCalm = false

  constructor(target: Target, seed: number) {
    this.#target = target
    this.#seed = seed
    this.#random = new SeededRandom(seed)
    this.#strikes = ['outage', ...STRIKES.filter(() => this.#chance(0.5))]
  }

  async run(): Promise<readonly Call[]> {
    await this.#fill()
    if (this.#chance(0.2)) await this.#toggleOutage()
    this.#start()
    for (let step = 0; step < STEPS; step++) {
      if (!this.#isOpen() && this.#chance(0.4)) await this.#awhile(this.#open())
      if (this.#chance(0.2)) this.#strike()
      else if (this.#chance(0.1)) this.#oneOf([this.#watch, this.#readAtSnapshot]).call(this)
      else this.#oneOf<() => unknown>([this.#read, this.#scan, this.#write, this.#write, this.#transact]).call(this)
      if (this.#chance(0.6)) await this.#pause()
    }
    this.#isCalm = true
    for (const watch of this.#watches) watch.close()
    if (this.#chance(0.5)) for (const running of this.#abortable) running.abort()
    // Some outages outlast every deadline.
    if (this.#target.givesUp && this.#target.atOnceMs && this.#chance(0.5)) await this.#allEnded()
    if (this.#outage) this.#toggleOutage()
    await this.#outageChanges
    await this.#allEnded()
    await this.#target.calmDown?.()
    // The first check comes before `close()`, which could drop a write that is still queued.
    for (let round = 0; round < 2; round++) {
      this.#open()
      await this.#allEnded()
      const last = this.#history.begin('the last scan')
      for (const [key, value] of await this.#db.iterator().all()) last.reads.set(key, value as string)
      this.#history.end(last, 'ok')
      this.#history.checkData(last)
      this.#close()
      await this.#allEnded()
      this.#history.throwIfWrong()
    }
    return this.#history.calls
  }

  async #fill(): Promise<void> {
    const db = this.#target.create()
    const call = this.#history.begin('the first batch', new Map(OLD_KEYS.map((key) => [key, 'old'])))
    await db.clear()
    await db.batch(OLD_KEYS.map((key) => ({ type: 'put', key, value: 'old' })))
    await db.close()
    this.#history.end(call, 'ok')
  }

  #start(): void {
    const db = this.#target.create() as Database
    const sublevelOf = (parent: Database, name: string, valueEncoding = 'utf8'): Database =>
      parent.sublevel(name, { valueEncoding }) as never
    const [users, index, outer] = [sublevelOf(db, 'users', 'json'), sublevelOf(db, 'index'), sublevelOf(db, 'outer')]
    const nested = sublevelOf(outer, 'nested', 'json')
    users.hooks.prewrite.add((operation, added) => {
      const value = operation.type === 'put' ? `of ${operation.value.id}` : undefined
      added.add({ type: operation.type, key: operation.key, value, sublevel: index as never })
      this.#maybeStrike('a prewrite hook', this.#current)
    })
    if (this.#chance(0.5)) db.on('write', () => this.#maybeStrike('a write listener'))
    this.#hasPostopenHook = this.#chance(0.3)
    if (this.#hasPostopenHook) db.hooks.postopen.add(async () => this.#maybeStrike('a postopen hook'))
    this.#db = db
    this.#levels = { root: db, users, nested }
    this.#sublevels = [users, index, outer, nested]
  }

  #isOpen(): boolean {
    return [this.#db, ...this.#sublevels].every(({ status }) => status === 'open')
  }

  #chance(probability: number): boolean {
    return this.#random.below(1_000) < probability * 1_000
  }

  #oneOf<T>(choices: readonly T[]): T {
    return choices[this.#random.below(choices.length)]!
  }

  async #pause(msMax = Infinity): Promise<void> {
    const kind = this.#random.below(4)
    if (kind === 0) for (let jobs = this.#random.below(12); jobs > 0; jobs--) await undefined
    else if (kind === 1) await new Promise((resolve) => setImmediate(resolve))
    else await new Promise((resolve) => setTimeout(resolve, Math.min(msMax, this.#oneOf(this.#target.pausesMs))))
  }

  /** Waits for `work`, but an outage may keep it from ending. */
  async #awhile(work: Promise<unknown>): Promise<void> {
    const ms = this.#chance(0.5) ? 1 : this.#oneOf([100, 500])
    await within(ms, work)
  }

  #inBackground(work: Promise<unknown>): void {
    const ended = work.catch((error) => this.#history.fault(inspect(error))).finally(() => this.#pending.delete(ended))
    this.#pending.add(ended)
  }

  async #allEnded(): Promise<void> {
    while (this.#pending.size > 0) {
      const { length } = this.#history.calls
      if (await within(2 * this.#target.deadlineMs, Promise.race(this.#pending))) continue
      // A repeat makes several calls in a row.
      if (this.#history.calls.length > length) continue
      const names = this.#history.calls.flatMap(({ name, outcome }) => (outcome ? [] : name))
      this.#history.note(`statuses: ${[this.#db, ...this.#sublevels].map(({ status }) => status).join(', ')}`)
      this.#history.fault(`these calls never ended: ${names.join(', ')}`)
      this.#history.throwIfWrong()
    }
  }

  /** `inside` is a call whose own code is running, so that it has not sent its write yet. */
  #maybeStrike(place: string, inside?: Running): void {
    if (this.#isCalm || !this.#chance(0.08)) return
    this.#history.note(`in ${place}:`)
    if (inside?.options.signal && this.#chance(0.5)) inside.abort(true)
    else this.#strike()
  }

  #strike(): void {
    const kind = this.#oneOf(this.#strikes)
    if (kind === 'sublevel') this.#reopenSublevel()
    if (kind.startsWith('close')) this.#close()
    if (kind.endsWith('open')) this.#open()
    if (kind === 'abort') this.#oneOf([...this.#abortable, undefined])?.abort()
    if (kind === 'abort all') for (const running of this.#abortable) running.abort()
    if (kind === 'outage') this.#toggleOutage()
  }

  #toggleOutage(): Promise<unknown> {
    if (this.#target.outages.length === 0) return this.#outageChanges
    const ending = this.#outage
    const outage = ending ?? { kind: this.#oneOf(this.#target.outages), totalFromMs: Infinity }
    this.#outage = ending ? undefined : outage
    this.#hasHadOutage = true
    this.#outageChanges = this.#outageChanges.then(async () => {
      this.#history.note(`outage ${ending ? 'ends' : 'begins'}: ${outage.kind.name}`)
      await (ending ? outage.kind.end() : outage.kind.begin())
      outage.totalFromMs = performance.now() + (outage.kind.totalAfterMs ?? Infinity)
    })
    return this.#outageChanges
  }

  #open(): Promise<void> {
    const opensSublevels = this.#chance(0.8)
    return this.#call('open()', { hasSignal: false }, async () => {
      await this.#db.open()
      if (opensSublevels) for (const sublevel of this.#sublevels) await sublevel.open()
    }).ended
  }

  #reopenSublevel(): void {
    const sublevel = this.#oneOf(this.#sublevels)
    this.#call('close() and open() of a sublevel', { hasSignal: false }, () =>
      Promise.all([this.#closing(sublevel), sublevel.open()]),
    )
  }

  #closing(level: Database): Promise<void> {
    this.#closes++
    this.#pendingCloses++
    return level.close().finally(() => this.#pendingCloses--)
  }

  #close(): void {
    this.#call('close()', { hasSignal: false }, async ({ call }) => {
      // While it waits for its turn, the database may open and start later calls.
      const isQueued = this.#db.status !== 'open'
      await this.#closing(this.#db)
      const { atOnceMs, deadlineMs } = this.#target
      if (atOnceMs === undefined || this.#target.givesUp === 'at any time') return
      // A write with an unknown outcome may still be on its way, but an aborted read is over.
      const waitsMs = this.#history.calls
        .filter((one) => one !== call && (one.start < call.start || ((isQueued || changesStatus(one)) && one.outcome)))
        .map((one) => (one.outcome === 'OUTCOME_UNKNOWN' ? Math.max(one.startMs + deadlineMs, one.endMs) : one.endMs))
      const lateMs = performance.now() - Math.max(call.startMs, ...waitsMs)
      if (lateMs > CLOSE_MS) this.#history.fault(`${call.name} waited ${Math.round(lateMs)} ms for no call`)
    })
  }

  /** Starts a call, and judges its outcome and its time. Resolves when it has ended. */
  #call(
    what: string,
    { writes, hasSignal = this.#chance(0.5) }: { writes?: Entries; hasSignal?: boolean },
    run: (running: Running) => Promise<unknown>,
  ): Running & { readonly ended: Promise<void> } {
    const history = this.#history
    const call = history.begin(hasSignal ? `${what} with a signal` : what, writes)
    const controller = new AbortController()
    const closes = this.#closes
    const wasOpen = this.#isOpen() && this.#pendingCloses === 0
    const outage = performance.now() >= (this.#outage?.totalFromMs ?? Infinity) ? this.#outage : undefined
    let [stepMs, abortedMs, mustCancel] = [call.startMs, Infinity, false]
    const beginStep = (): void => {
      stepMs = performance.now()
      this.#lastStepMs = stepMs
    }
    const abort = (isUnsent = false): void => {
      if (!this.#abortable.delete(running)) return
      mustCancel = call.writes.size > 0 && (isUnsent || (outage !== undefined && outage === this.#outage))
      this.#abortedAt.set(call, history.note(`abort ${call.name}${mustCancel ? ', which cannot have been sent' : ''}`))
      if (mustCancel) call.effect = 'none'
      abortedMs = performance.now()
      controller.abort()
    }
    const running: Running = { call, abort, beginStep, options: hasSignal ? { signal: controller.signal } : {} }
    const isTrue = (code: string): boolean => {
      const { givesUp } = this.#target
      const mayGiveUp = givesUp === 'at any time' || (givesUp !== undefined && this.#hasHadOutage)
      if (CLOSED_CODES.test(code)) return !wasOpen || closes !== this.#closes
      if (code === 'LEVEL_STATUS_LOCKED') return changesStatus(call) && this.#hasPostopenHook
      if (code === 'LEVEL_ABORTED') return controller.signal.aborted
      if (code === 'OUTCOME_UNKNOWN')
        return call.writes.size > 0 && !mustCancel && (controller.signal.aborted || mayGiveUp)
      if (code === 'UNAVAILABLE' || code === 'SNAPSHOT_EXPIRED') return mayGiveUp
      if (code === 'TRANSACTION_CONFLICT' && what.startsWith('update')) return mayGiveUp
      if (code === 'TRANSACTION_CONFLICT' || code === ROLLED_BACK.code) return what.startsWith('transaction')
      return code === 'ok' && !mustCancel
    }
    const judge = (outcome: string, error?: unknown): void => {
      const { deadlineMs, atOnceMs = deadlineMs } = this.#target
      this.#abortable.delete(running)
      history.end(call, outcome)
      if (!isTrue(outcome)) history.fault(`${call.name} must not end with ${outcome}${error ? `: ${error}` : ''}`)
      // `close()` waits for every step of a running transaction.
      if (changesStatus(call)) stepMs = Math.max(stepMs, this.#lastStepMs)
      // Level opens and closes in turns, and holds other calls back until their level is open.
      const sinceMs = changesStatus(call) || !wasOpen ? Math.max(stepMs, this.#statusChangedMs) : stepMs
      if (changesStatus(call)) this.#statusChangedMs = call.endMs
      const [tookMs, lateMs] = [call.endMs - sinceMs, call.endMs - abortedMs].map(Math.round)
      if (tookMs! > deadlineMs + this.#lineMsOf(call)) history.fault(`${call.name} took ${tookMs} ms`)
      if (lateMs! > atOnceMs) history.fault(`${call.name} ended ${lateMs} ms after its abort`)
    }
    if (hasSignal) {
      this.#abortable.add(running)
      if (this.#chance(0.05)) abort(true)
      else if (this.#chance(0.4)) this.#inBackground(this.#pause().then(() => abort()))
    }
    const ended = this.#within(running, async () => run(running)).then(
      () => judge('ok'),
      (error) => judge(error?.code ?? 'an error without a code', error),
    )
    this.#inBackground(ended)
    return { ...running, ended }
  }

  /** The time that a transaction may have waited for others that write one of its keys. */
  #lineMsOf(call: Call): number {
    const isRival = (other: Call): boolean =>
      other !== call && other.end > call.start && [...other.writes.keys()].some((key) => call.writes.has(key))
    return isTransaction(call) && this.#history.calls.filter(isTransaction).some(isRival) ? LINE_MS : 0
  }

  #within<Result>(running: Running, run: () => Result): Result {
    const outer = this.#current
    this.#current = running
    try {
      return run()
    } finally {
      this.#current = outer
    }
  }

  #read(level: LevelName = this.#oneOf(LEVEL_NAMES), key = this.#oneOf(SHARED_KEYS)): Running {
    const kind = this.#oneOf(['get', 'get', 'getEntry', 'getMany', 'count'] as const)
    const db = this.#levels[level]
    return this.#call(`${kind} ${level} ${key}`, {}, async ({ call, options }) => {
      if (kind === 'get') noteRead(call, level, key, await db.get(key, options))
      if (kind === 'getEntry') noteRead(call, level, key, (await db.getEntry(key, options))?.value)
      if (kind === 'getMany') noteRead(call, level, key, (await db.getMany([key, 'other'], options))[0])
      if (kind === 'count' && (await db.count({ gte: key, lte: key, ...options })) === 0)
        noteRead(call, level, key, undefined)
    })
  }

  #readAtSnapshot(): void {
    this.#call('snapshot', { hasSignal: false }, async ({ call }) => {
      const snapshot = this.#db.snapshot()
      const key = this.#oneOf(SHARED_KEYS)
      await this.#call(`get root ${key} at ${call.name}`, {}, async ({ options }) => {
        noteRead(call, 'root', key, await this.#db.get(key, { snapshot, ...options }))
      }).ended
      await snapshot.close()
    })
  }

  #scan(): void {
    const level = this.#oneOf(['users', 'nested'] as const)
    const kind = this.#oneOf(['all', 'loop', 'entries'] as const)
    const db = this.#levels[level]
    this.#call(`scan (${kind}) ${level}`, {}, async (running) => {
      const found = new Map<string, unknown>(kind === 'all' ? await db.iterator(running.options).all() : [])
      if (kind !== 'all') {
        for await (const row of kind === 'loop' ? db.iterator(running.options) : db.entries(running.options)) {
          found.set(...((Array.isArray(row) ? row : [row.key, row.value]) as [string, unknown]))
          this.#maybeStrike('an iterator', running)
        }
      }
      // An iterator that ends without an error has left nothing out.
      const { prefix } = LEVELS[level]
      const written = this.#history.calls.flatMap(({ writes }) => [...writes.keys()])
      const known = written.flatMap((key) => (key.startsWith(prefix) ? key.slice(prefix.length) : []))
      for (const key of [...known, ...found.keys()]) noteRead(running.call, level, key, found.get(key))
    })
  }

  /** A watch has no deadline, but it holds back later writes while it starts. */
  #watch(): void {
    const follow = async (): Promise<void> => {
      const watch = this.#levels[this.#oneOf(LEVEL_NAMES)].watch({ values: false })
      this.#watches.push(watch)
      this.#history.note('a watch starts')
      for await (const _ of watch) this.#maybeStrike('a watch')
    }
    this.#inBackground(follow().catch((error) => CLOSED_CODES.test(error.code) || Promise.reject(error)))
  }

  /** The operations of one call have different keys. */
  #drawOperations(count: number): Operation[] {
    const id = ++this.#writes
    const operations = Array.from({ length: count }, (_, i): Operation => {
      const level = this.#oneOf(LEVEL_NAMES)
      const oldKey = this.#chance(0.1) ? this.#oldKeys.pop() : undefined
      if (oldKey !== undefined) return { level: 'root', key: oldKey, value: undefined }
      if (this.#chance(0.15)) return { level: 'nested', key: `counter-${id}-${i}`, value: 1, isAdd: true }
      if (this.#chance(0.6)) return { level, key: `own-${id}-${i}`, value: LEVELS[level].valueOf(id) }
      return { level, key: this.#oneOf(SHARED_KEYS), value: this.#chance(0.2) ? undefined : LEVELS[level].valueOf(id) }
    })
    return [...new Map(operations.map((one) => [`${one.level} ${one.key}`, one])).values()]
  }

  #write(): void {
    const kind = this.#oneOf(['single', 'single', 'single', 'batch', 'chained', 'add', 'clear', 'update'] as const)
    const operations = this.#drawOperations(kind === 'batch' || kind === 'chained' ? 3 : 1)
    if (kind === 'add') operations[0] = { level: 'nested', key: `counter-${this.#writes}`, value: 1 }
    if (kind === 'clear') operations[0] = { level: 'root', key: this.#oldKeys.pop() ?? 'a', value: undefined }
    if (kind === 'update' && operations[0]!.value === undefined)
      operations[0] = { level: 'users', key: this.#oneOf(SHARED_KEYS), value: LEVELS.users.valueOf(this.#writes) }
    const { level, key, value } = operations[0]!
    const hasKey = kind !== 'clear' && kind !== 'update' && this.#chance(0.4)
    const idempotency = hasKey ? { idempotencyKey: `${this.#seed}-${this.#writes}` } : {}
    const send = ({ options: signal }: Running): Promise<unknown> => {
      const options = { ...signal, ...idempotency }
      if (kind === 'add') return this.#levels[level].add(key, 1, options).then((sum) => assert.equal(sum, 1))
      if (kind === 'update') return this.#levels[level].update(key, () => value, options)
      if (kind === 'clear') return this.#db.clear({ gte: key, lte: key, ...options })
      return writeTo(this.#levels, kind, operations, options)
    }
    // A write waits inside the library for an earlier read of its key.
    const read = this.#chance(0.4) ? this.#read(level, key) : undefined
    const isHeld = read !== undefined && !this.#abortedAt.has(read.call) && this.#levels[level].status === 'open'
    const what = describe(hasKey ? `${kind} with a key` : kind, operations)
    const write = this.#call(what, { writes: writesOf(kind, operations), ...(hasKey && { hasSignal: true }) }, send)
    if (this.#chance(0.1)) write.abort(isHeld)
    // An abort after a few milliseconds often meets the write on its way.
    if (this.#chance(hasKey ? 0.7 : 0.2)) setTimeout(write.abort, 1 + this.#random.below(3))
    if (hasKey) this.#inBackground(write.ended.then(() => this.#repeat(write.call, operations[0]!, send)))
  }

  /** Repeats a write with an unknown outcome. A second effect would give its key a new version. */
  async #repeat(first: Call, { level, key }: Operation, send: (running: Running) => Promise<unknown>): Promise<void> {
    if (first.outcome !== 'OUTCOME_UNKNOWN') return
    const versions = new Set<number | undefined>()
    const readVersion = () =>
      this.#call(`getEntry ${level} ${key}`, { hasSignal: false }, async () => {
        versions.add((await this.#levels[level].getEntry(key))?.version)
      }).ended
    await this.#pause()
    if (this.#chance(0.5)) await readVersion()
    const repeat = this.#call(`repeat of ${first.name}`, { writes: new Map(first.writes) }, send)
    await repeat.ended
    this.#history.mergeRepeat(first, repeat.call)
    await readVersion()
    versions.delete(undefined)
    if (versions.size > 1 && !SHARED_KEYS.includes(key)) this.#history.fault(`${first.name} took effect twice`)
  }

  #transact(): void {
    const operations = this.#drawOperations(1 + this.#random.below(3))
    const kind = this.#oneOf(['single', 'single', 'batch', 'chained'] as const)
    const isolation = this.#oneOf(['snapshot', 'serializable'] as const)
    const [isByName, reads, throws] = [this.#chance(0.6), this.#chance(0.7), this.#chance(0.1)]
    const what = describe(`transaction (${kind}, by ${isByName ? 'name' : 'object'})`, operations)
    this.#call(what, { writes: writesOf(kind, operations) }, (running) => {
      const between = async (): Promise<void> => {
        running.beginStep()
        this.#maybeStrike(running.call.name, running)
        if (this.#chance(0.5)) await this.#pause(20)
      }
      const run = async (tx: Database): Promise<void> => {
        const viewOf = (level: LevelName): Database => {
          if (level === 'root') return tx
          // A sublevel that is made from its name would lack the hook of `users`.
          if (!isByName || level === 'users') return tx.sublevel(this.#levels[level] as never) as never
          return tx.sublevel('outer', {}).sublevel('nested', { valueEncoding: 'json' }) as never
        }
        await between()
        for (const { level, key } of reads ? operations : []) {
          noteRead(running.call, level, key, await viewOf(level).get(key))
          await between()
        }
        if (this.#chance(0.2)) for await (const _ of viewOf('users').keys({ limit: 2 })) await between()
        for (const part of kind === 'single' ? operations.map((one) => [one]) : [operations]) {
          const levels = { root: tx, users: viewOf('users'), nested: viewOf('nested') }
          await this.#within(running, () => writeTo(levels, kind, part, {}))
          await between()
        }
        if (throws) throw ROLLED_BACK
      }
      return this.#db.transaction(run, { isolation, ...running.options })
    })
  }
}

/** Returns false if `work` has not ended in time. */
function within(ms: number, work: Promise<unknown>): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, ms, false)
    void work.finally(() => {
      clearTimeout(timer)
      resolve(true)
    })
  })
}

function writeTo(
  levels: Levels,
  kind: 'single' | 'batch' | 'chained',
  operations: readonly Operation[],
  options: object,
): Promise<unknown> {
  if (kind === 'single') {
    const { level, key, value, isAdd } = operations[0]!
    if (isAdd) return levels[level].add(key, 1, options)
    return value === undefined ? levels[level].del(key, options) : levels[level].put(key, value, options)
  }
  const sublevelOf = (level: LevelName) => ({ sublevel: levels[level] as never })
  if (kind === 'batch') {
    const listed = operations.map(({ level, key, value, isAdd }) => {
      if (isAdd) return { type: 'add', key, by: 1, ...sublevelOf(level) }
      return { ...(value === undefined ? { type: 'del' } : { type: 'put', value }), key, ...sublevelOf(level) }
    })
    return levels.root.batch(listed as never[], options)
  }
  const batch = levels.root.batch()
  for (const { level, key, value, isAdd } of operations) {
    if (isAdd) batch.add(key, 1, sublevelOf(level))
    else if (value === undefined) batch.del(key, sublevelOf(level))
    else batch.put(key, value, sublevelOf(level))
  }
  return batch.write(options)
}

/** As in Level, a batch of the database does not run the hooks of the sublevels that it names. */
function writesOf(kind: string, operations: readonly Operation[]): Entries {
  const writes: Entries = new Map()
  for (const { level, key, value } of operations) {
    writes.set(LEVELS[level].prefix + key, storedValueOf(level, value))
    if (level === 'users' && (kind === 'single' || kind === 'update'))
      writes.set(`!index!${key}`, value === undefined ? value : `of ${(value as { id: number }).id}`)
  }
  return writes
}

const changesStatus = ({ name }: Call): boolean => /open\(\)|close\(\)/.test(name)

const isTransaction = ({ name }: Call): boolean => /^#\d+ transaction/.test(name)

const storedValueOf = (level: LevelName, value: unknown): string | undefined =>
  value === undefined ? undefined : LEVELS[level].encode(value)

function noteRead(call: Call, level: LevelName, key: string, value: unknown): void {
  call.reads.set(LEVELS[level].prefix + key, storedValueOf(level, value))
}

function describe(kind: string, operations: readonly Operation[]): string {
  const parts = operations.map(
    ({ level, key, value, isAdd }) => `${isAdd ? 'add' : value === undefined ? 'del' : 'put'} ${level} ${key}`,
  )
  return `${kind} [${parts.join(', ')}]`
}
