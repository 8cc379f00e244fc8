import { Buffer } from 'node:buffer'
import { CordilleraError, hasCode, type Key, Protocol, promised, type Version } from '@cordillera/base'
import { type Mutation, type ScanResult, spanContains } from '@cordillera/ranges'
import { runTransaction, type TransactionHost, type TransactionView } from '@cordillera/router'
import { oneOf, sample } from '@cordillera/simulator'
import { BARE_AMOUNT, type CounterReading, checkCounters, type StoredEvent } from '../checkers/counter-checker.js'
import { checkWatches } from '../checkers/watch-checker.js'
import type { SimulatedCluster } from '../simulated-cluster.js'
import { COUNTER_SPLIT_KEYS, METERED, NO_COUNTER, TENANTS, TOTALS, WINDOWS } from './counter-keys.js'
import type { OptionsOf } from './read-options.js'
import { FULL_SCAN, put, transactionHost } from './requests.js'
import { type Watcher, WatchingWorkload } from './watching-workload.js'
import { type Caller, LOST, type Machine } from './workload.js'

/** Keeps the events within one page, and their sum below {@link BARE_AMOUNT}. */
const CALLS_MAX = 5_000
const SCAN = { ...FULL_SCAN, start: METERED, end: `${METERED}\xff`, limit: 2 * CALLS_MAX }
const COUNTERS = [...TOTALS, ...WINDOWS]
/** The longest pause between two scans, and between two tries of a call. */
const PAUSE_MS_MAX = 300
/** For the steps before the faults begin. */
const PREPARE_MS = 10_000

interface Call {
  readonly id: number
  /** The key that it stores, with its id as the value. Bare additions have none. */
  readonly event: Key | undefined
  /** It must not replace an existing event. Other calls use a key that nobody else writes. */
  readonly isIfNew: boolean
  /** A counter may occur twice. */
  readonly additions: readonly (readonly [key: Key, by: number])[]
  /** `unknown` once any try may have taken effect. */
  outcome: 'written' | 'not-written' | 'unknown'
  /** As reported to the caller. A plain `add` reports none. */
  version?: Version
  /** The counter that the last attempt of a transaction has read, and its snapshot. */
  read?: { readonly key: Key; readonly at: Version }
}

type Send = (node: Caller, deadlineMs: number, idempotency: Uint8Array | undefined) => Promise<void>

/**
 * Plays a metering service, whose batches and transactions store an event if it is new and raise up
 * to three counters. Other calls only add. Events are never deleted, so the final scan shows which
 * calls took effect and when, and so what every scan, watch and transaction should have seen.
 */
export class CounterWorkload extends WatchingWorkload {
  /** The fields from `splits` on count the calls that were running when such a fault hit them. */
  readonly counts = {
    inOneRange: 0,
    countersInOneRange: 0,
    countersApart: 0,
    duplicates: 0,
    notIntegers: 0,
    upgradePending: 0,
    readings: 0,
    expiries: 0,
    splits: 0,
    merges: 0,
    elections: 0,
    crashes: 0,
    unknownOutcomes: 0,
    droppedAnswers: 0,
  }
  readonly #options: OptionsOf<'counters'>
  readonly #calls: Call[] = []
  readonly #scans: ScanResult[] = []
  readonly #readings: CounterReading[] = []
  readonly #watcher: Watcher = { prefix: METERED, start: '', end: '\xff', log: undefined }
  #watching: Promise<void> | undefined

  constructor(cluster: SimulatedCluster, options: OptionsOf<'counters'>) {
    super(cluster)
    this.#options = options
  }

  /** Number of calls that are known to have taken effect. */
  get operations(): number {
    return this.#calls.filter(({ outcome }) => outcome === 'written').length
  }

  /** Spreads the keys over several ranges. Call it before the faults begin. */
  async prepare(): Promise<void> {
    const node = this.cluster.nodes()[0]!
    await put(node, NO_COUNTER, 'word', this.cluster.clock.now() + PREPARE_MS, {})
    for (const key of sample(this.random, COUNTER_SPLIT_KEYS, this.#options.splits)) {
      const rightId = await node.operations.rangeIds.allocate()
      const { rangeId, epoch } = this.rangeOf(key)!
      await node.operations.splitter.split({ rangeId, version: epoch.version, key, rightId }, PREPARE_MS)
    }
  }

  start(): void {
    const every = (pauseMsMax: number, act: () => Promise<unknown>): Promise<void> =>
      this.repeat(() => act().then(() => this.sleep(1 + this.randomMs(pauseMsMax))))
    for (let i = 0; i < this.#options.clients; i++) void every(this.#options.thinkMsMax, () => this.#act())
    void every(2 * PAUSE_MS_MAX, () => this.#tryScan())
    if (this.#options.hasWatch) this.#watching = this.watch(this.#watcher, () => this.isStopped)
  }

  /** Call once the cluster is healed and the clients are idle. */
  async check(): Promise<void> {
    await this.#watching
    while (!(await this.#tryScan())) await this.sleep(PAUSE_MS_MAX)
    const last = this.#scans.at(-1)!
    if (this.#options.hasWatch) await this.watch(this.#watcher, () => (this.#watcher.log?.through ?? 0) >= last.at)
    const versions = new Map(last.entries.filter(isEvent).map(({ value, version }) => [numberIn(value), version]))
    const events = this.#calls.flatMap(({ id, event, additions }): StoredEvent[] =>
      versions.has(id) ? [{ key: event!, version: versions.get(id)!, amounts: amountsOf(additions) }] : [],
    )
    const readings = this.#allReadings().filter(({ at }) => at <= last.at)
    this.counts.readings = readings.length
    this.counts.expiries = new Set(readings.flatMap(({ expiresAt }) => expiresAt ?? [])).size
    const written = this.#calls.flatMap(({ id, event, additions, version = versions.get(id) }) =>
      version === undefined ? [] : keysOf({ event, additions }).map((key) => ({ key, version })),
    )
    const faults = [
      checkCounters(events, readings, (key) => this.#ttlMsOf(key)),
      ...this.#calls.map((call) => checkOutcome(call, versions.get(call.id), written)),
      ...this.#scans.map((scan) => checkEvents(scan, events)),
      ...TOTALS.map((key) => this.#checkBareAdditions(readingOf(last, key))),
      // The readings have checked the expiries, so here a window may end at any time.
      checkWatches(this.logs, {
        scans: this.#scans,
        acknowledged: written,
        ttlOf: (key) => (WINDOWS.includes(key) ? 0 : Number.POSITIVE_INFINITY),
      }),
    ]
    const fault = faults.find((one) => one !== undefined)
    if (fault !== undefined) this.violations.push(`counters: ${fault}`)
  }

  #allReadings(): CounterReading[] {
    const scanned = this.#scans.flatMap((scan) => COUNTERS.map((key) => readingOf(scan, key)))
    const watched = this.logs
      .flatMap(({ items }) => items)
      .flatMap(({ version: at, events }) =>
        events
          .filter(({ type, key }) => type === 'put' && COUNTERS.includes(key))
          .map(({ key, value, expiresAt }) => ({ key, at, value: numberIn(value), expiresAt })),
      )
    return [...this.#readings, ...scanned, ...watched]
  }

  #checkBareAdditions({ key, value = 0 }: CounterReading): string | undefined {
    const countOf = (wanted: Call['outcome']): number =>
      this.#calls
        .filter(({ event, outcome }) => event === undefined && outcome === wanted)
        .flatMap(({ additions }) => additions.filter(([counter]) => counter === key)).length
    const [found, written, unknown] = [Math.floor(value / BARE_AMOUNT), countOf('written'), countOf('unknown')]
    if (found >= written && found <= written + unknown) return undefined
    return `${JSON.stringify(key)} has ${found} bare additions, after ${written} certain and ${unknown} possible ones`
  }

  async #tryScan(): Promise<boolean> {
    const deadlineMs = this.cluster.clock.now() + 1_000
    const scan = await this.attemptOn(this.pickGatewayOrClient(), ({ router }) => router.scan(SCAN, deadlineMs))
    if (scan instanceof Error) return false
    this.#scans.push(scan)
    return true
  }

  async #act(): Promise<void> {
    if (this.#calls.length === CALLS_MAX) return
    const kind = oneOf(this.random, ['batch', 'batch', 'batch', 'transaction', 'transaction', 'add'] as const)
    const call = this.#draw(kind)
    const idempotency = kind === 'transaction' || this.random.below(2) === 0 ? undefined : Buffer.alloc(32)
    idempotency?.writeUInt32LE(call.id)
    const send = kind === 'batch' ? this.#batch(call) : kind === 'add' ? this.#add(call) : this.#transaction(call)
    // Only an idempotency key makes it safe to repeat a call.
    while (!(await this.#try(call, send, idempotency)) && idempotency !== undefined)
      await this.sleep(1 + this.randomMs(PAUSE_MS_MAX))
  }

  #draw(kind: 'batch' | 'transaction' | 'add'): Call {
    const { random } = this
    const id = this.#calls.length + 1
    // The first tenant is the busy one.
    const tenant = random.below(2) * random.below(TENANTS.length)
    const isBare = kind === 'add' || random.below(5) === 0
    const isIfNew = !isBare && random.below(4) > 0
    const additions = Array.from({ length: kind === 'add' ? 1 : 1 + random.below(3) }, (): [Key, number] => [
      oneOf(random, [TOTALS[tenant]!, TOTALS[tenant]!, WINDOWS[tenant]!, oneOf(random, COUNTERS)]),
      isBare ? BARE_AMOUNT : 1 + random.below(9),
    ])
    if (kind !== 'add' && random.below(25) === 0) additions.splice(random.below(2), 0, [NO_COUNTER, 1])
    const recent = this.#calls.at(-1 - random.below(3))
    const isDuplicate = isIfNew && recent?.isIfNew && random.below(4) === 0
    const event = isBare ? undefined : isDuplicate ? recent.event : `${TENANTS[tenant]}event/${id}`
    const call: Call = { id, event, isIfNew, additions, outcome: 'not-written' }
    this.#calls.push(call)
    return call
  }

  #add({ additions }: Call): Send {
    const [key, by] = additions[0]!
    const step = { step: 'add', by, ...this.#lifetimeOf(key) } as const
    return async ({ router }, deadlineMs, idempotency) => {
      const guard = idempotency && { idempotency }
      await promised<number>((done) => router.modify(key, step, deadlineMs, done, { guard }))
    }
  }

  #batch(call: Call): Send {
    const mutations = call.additions.map(([key, by]): Mutation => ({ kind: 'add', key, by, ...this.#lifetimeOf(key) }))
    if (call.event !== undefined) {
      const event = {
        key: call.event,
        value: Buffer.from(`${call.id}`),
        ...(call.isIfNew && { guard: { ifVersion: 0 } }),
      }
      mutations.splice(this.random.below(mutations.length + 1), 0, { kind: 'put', ...event })
    }
    return async ({ router }, deadlineMs, idempotency) => {
      this.#noteWritten(
        call,
        router,
        await router.transactions.write(mutations, deadlineMs, idempotency && (() => idempotency)),
      )
    }
  }

  #transaction(call: Call): Send {
    const { id, event, isIfNew, additions } = call
    const isolation = oneOf(this.random, ['snapshot', 'serializable'] as const)
    const mayRead = event !== undefined && this.random.below(3) === 0
    const readKey = additions.find(([key]) => mayRead && TOTALS.includes(key))?.[0]
    let attempts = 0
    const act = async (view: TransactionView): Promise<void> => {
      if (++attempts > 1 && event === undefined) this.violations.push(`counters: call ${id} only adds, but ran again`)
      if (isIfNew && (await view.get(event!)) !== undefined) throw new CordilleraError('VERSION_MISMATCH')
      if (event !== undefined) view.write(event, Buffer.from(`${id}`))
      for (const [key, by] of additions) view.write(key, { by }, this.#lifetimeOf(key))
      if (readKey === undefined) return
      const value = numberIn((await view.get(readKey))!.value) - amountsOf(additions).get(readKey)!
      call.read = { key: readKey, at: view.at }
      this.#readings.push({ ...call.read, value: value || undefined })
    }
    return (node, deadlineMs) => {
      const commit: TransactionHost['commit'] = async (change) =>
        this.#noteWritten(call, node.router, await node.router.transactions.commit(change, deadlineMs))
      return runTransaction({ ...transactionHost(node, this.cluster.clock, deadlineMs), commit }, isolation, act)
    }
  }

  #noteWritten(call: Call, { transactions }: Caller['router'], version: Version): Version {
    const { oldRelease, upgradeChecker } = this.cluster
    if (oldRelease.newest < Protocol.addInBatches && !upgradeChecker.isFinalizing)
      this.violations.push(`counters: call ${call.id} took effect before the upgrade was finalized`)
    if ((call.version ?? version) !== version)
      this.violations.push(`counters: call ${call.id} reported both ${call.version} and ${version}`)
    const isInOneRange = (keys: readonly Key[]): boolean =>
      transactions.stepSender.isInOneRange(keys.map((key) => ({ key })))
    if (isInOneRange(keysOf(call))) this.counts.inOneRange++
    else if (isInOneRange(keysOf({ ...call, event: undefined }))) this.counts.countersInOneRange++
    else this.counts.countersApart++
    call.version = version
    return version
  }

  /** Sends the call once. Returns false if the caller cannot tell its outcome, or may try again. */
  async #try(call: Call, send: Send, idempotency: Uint8Array | undefined): Promise<boolean> {
    const machine = this.#pickCaller()
    if (machine === undefined) return this.isStopped
    // The short timeout leaves many outcomes unknown.
    const deadlineMs = this.cluster.clock.now() + 1 + this.random.below(oneOf(this.random, [40, 1_000, 3_000, 3_000]))
    const countFaults = this.#observeRange(call.additions[0]![0])
    const error = await this.attemptOn(machine, (node) => send(node, deadlineMs, idempotency))
    countFaults()
    if (error === undefined) call.outcome = 'written'
    else if (error === LOST || hasCode(error, 'OUTCOME_UNKNOWN')) {
      this.counts[error === LOST ? 'crashes' : 'unknownOutcomes']++
      if (call.outcome !== 'written') call.outcome = 'unknown'
      return false
    } else if (!this.#isFinalRefusal(call, error)) return false
    const isDropped = idempotency !== undefined && this.random.below(4) === 0
    if (isDropped) this.counts.droppedAnswers++
    return !isDropped
  }

  /** Also checks that the call has earned this refusal. */
  #isFinalRefusal(call: Call, error: Error): boolean {
    const { code, details } = error as CordilleraError
    let isRight: boolean
    if (code === 'UPGRADE_PENDING') {
      this.counts.upgradePending++
      isRight = this.cluster.oldRelease.newest < Protocol.addInBatches
    } else if (code === 'VERSION_MISMATCH' || code === 'NOT_AN_INTEGER') {
      const isDuplicate = code === 'VERSION_MISMATCH'
      this.counts[isDuplicate ? 'duplicates' : 'notIntegers']++
      isRight = call.outcome !== 'written' && (isDuplicate ? call.isIfNew : details?.storedKey === NO_COUNTER)
      call.outcome = 'not-written'
    } else if (code === 'TRANSACTION_CONFLICT') isRight = call.event !== undefined
    else return false
    if (!isRight) this.violations.push(`counters: call ${call.id} got ${error} ${JSON.stringify(details)}`)
    return true
  }

  /** A release from before the operation has no way to send it. */
  #pickCaller(): Machine | undefined {
    const picked = this.pickGatewayOrClient()
    const release = this.cluster.machines.find((machine) => machine === picked)?.release
    return release !== undefined && release.newest < Protocol.addInBatches ? undefined : picked
  }

  /** Returns a function that counts what has happened to the key's range since this call. */
  #observeRange(key: Key): () => void {
    const before = this.rangeOf(key)
    return () => {
      const after = this.rangeOf(key)
      if (before === undefined || after === undefined) return
      if (after.epoch.version > before.epoch.version) {
        const hasShrunk = after.start > before.start || (after.end !== null && spanContains(before, after.end))
        this.counts[hasShrunk ? 'splits' : 'merges']++
      } else if (after.rangeId === before.rangeId && after.term > before.term) this.counts.elections++
    }
  }

  #ttlMsOf(key: Key): number | undefined {
    return WINDOWS.includes(key) ? this.#options.ttlMs : undefined
  }

  #lifetimeOf(key: Key): { readonly ttlMs?: number } {
    const ttlMs = this.#ttlMsOf(key)
    return ttlMs === undefined ? {} : { ttlMs }
  }
}

/** `storedAt` is the version of the call's event, and `written` has all writes with a known version. */
function checkOutcome(
  { id, event, additions, outcome, version, read }: Call,
  storedAt: Version | undefined,
  written: readonly { readonly key: Key; readonly version: Version }[],
): string | undefined {
  if (amountsOf(additions).has(NO_COUNTER) && (version ?? storedAt) !== undefined) return `call ${id} added to a word`
  if (event !== undefined && outcome !== 'unknown' && storedAt !== (outcome === 'written' ? version : undefined))
    return `call ${id} is ${outcome} with version ${version}, but its event has ${storedAt}`
  if (read === undefined || storedAt === undefined) return undefined
  const missed = written.find(({ key, version }) => key === read.key && version > read.at && version < storedAt)
  return missed && `call ${id} read its counter at ${read.at}, and committed despite a write at ${missed.version}`
}

function checkEvents({ at, entries }: ScanResult, events: readonly StoredEvent[]): string | undefined {
  const [found, expected] = [entries.filter(isEvent).length, events.filter(({ version }) => version <= at).length]
  return found === expected ? undefined : `a scan at ${at} has ${found} events instead of ${expected}`
}

function readingOf({ at, entries }: ScanResult, key: Key): CounterReading {
  const found = entries.find((entry) => entry.key === key)
  return { key, at, value: found && numberIn(found.value), expiresAt: found?.expiresAt }
}

function amountsOf(additions: Call['additions']): Map<Key, number> {
  const amounts = new Map<Key, number>()
  for (const [key, by] of additions) amounts.set(key, (amounts.get(key) ?? 0) + by)
  return amounts
}

function keysOf({ event, additions }: Pick<Call, 'event' | 'additions'>): Key[] {
  return [...additions.map(([key]) => key), ...(event === undefined ? [] : [event])]
}

function isEvent({ key }: { readonly key: Key }): boolean {
  return key.includes('/event/')
}

function numberIn(value: Uint8Array): number {
  return Number(Buffer.from(value).toString())
}
