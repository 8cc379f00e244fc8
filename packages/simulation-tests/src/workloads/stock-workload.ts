import { Buffer } from 'node:buffer'
import { CordilleraError, hasCode, type Key, type Version } from '@cordillera/base'
import type { AddMutation, Mutation, ScanResult } from '@cordillera/ranges'
import { runTransaction, type TransactionHost, type TransactionView } from '@cordillera/router'
import { oneOf, sample } from '@cordillera/simulator'
import type { CounterReading } from '../checkers/counter-checker.js'
import { type BoundVerdict, checkStocks, type Transfer } from '../checkers/stock-checker.js'
import type { SimulatedCluster } from '../simulated-cluster.js'
import { STOCKED, STOCKS } from './counter-keys.js'
import type { OptionsOf } from './read-options.js'
import { FULL_SCAN, get, transactionHost } from './requests.js'
import { type Watcher, WatchingWorkload } from './watching-workload.js'
import { type Caller, LOST } from './workload.js'

/** Keeps the receipts within one page. */
const CALLS_MAX = 5_000
const SCAN = { ...FULL_SCAN, start: STOCKED, end: `${STOCKED}\xff`, limit: 2 * CALLS_MAX }
const AMOUNT_MAX = 9
/** The longest pause between two reads, and between two tries of a call. */
const PAUSE_MS_MAX = 200
const PREPARE_MS = 10_000

interface Call extends Transfer {
  readonly receipt: Key
  readonly startedAt: number
  /** The newest version that any caller knew at the start. */
  readonly after: Version
  /** `unknown` once any try may have taken effect. */
  outcome: 'written' | 'not-written' | 'unknown'
  version?: Version
  verdict?: { readonly key: Key; readonly endedAt: number }
}

type Send = (node: Caller, deadlineMs: number, idempotency: Uint8Array | undefined) => Promise<unknown>

/**
 * Moves goods between stores, with additions that have a floor or a ceiling. Each transfer writes a
 * receipt, so the final scan shows which took effect and when, and so what every reader should have
 * seen and whether each refusal was earned.
 */
export class StockWorkload extends WatchingWorkload {
  readonly counts = { transfers: 0, verdicts: 0, repeats: 0, readings: 0 }
  readonly #options: OptionsOf<'stocks'>
  readonly #calls: Call[] = []
  readonly #readings: CounterReading[] = []
  readonly #watcher: Watcher = { prefix: STOCKED, start: '', end: '\xff', log: undefined }
  #watching: Promise<void> | undefined
  #newest: Version = 0

  constructor(cluster: SimulatedCluster, options: OptionsOf<'stocks'>) {
    super(cluster)
    this.#options = options
  }

  /** Fills the stores, and spreads them over ranges. Call it before the faults begin. */
  async prepare(): Promise<void> {
    const { router, operations } = this.cluster.nodes()[0]!
    const value = Buffer.from(`${this.#options.initial}`)
    const puts = STOCKS.map((key): Mutation => ({ kind: 'put', key, value }))
    this.#newest = await router.transactions.write(puts, this.cluster.clock.now() + PREPARE_MS)
    for (const key of sample(this.random, STOCKS.slice(1), this.#options.splits)) {
      const rightId = await operations.rangeIds.allocate()
      const { rangeId, epoch } = this.rangeOf(key)!
      await operations.splitter.split({ rangeId, version: epoch.version, key, rightId }, PREPARE_MS)
    }
  }

  start(): void {
    const every = (pauseMsMax: number, act: () => Promise<unknown>): Promise<void> =>
      this.repeat(() => act().then(() => this.sleep(1 + this.randomMs(pauseMsMax))))
    for (let i = 0; i < this.#options.clients; i++) void every(this.#options.thinkMsMax, () => this.#act())
    void every(PAUSE_MS_MAX, () => (this.random.below(3) === 0 ? this.#tryScan() : this.#tryGet()))
    this.#watching = this.watch(this.#watcher, () => this.isStopped)
  }

  /** Call once the cluster is healed and the clients are idle. */
  async check(): Promise<void> {
    await this.#watching
    let last = await this.#tryScan()
    for (; last === undefined; last = await this.#tryScan()) await this.sleep(PAUSE_MS_MAX)
    const { at, entries } = last
    await this.watch(this.#watcher, () => (this.#watcher.log?.through ?? 0) >= at)
    const versions = new Map(entries.map(({ key, version }) => [key, version]))
    const transfers = this.#calls.flatMap((call) =>
      versions.has(call.receipt) ? { ...call, version: versions.get(call.receipt)! } : [],
    )
    const verdicts = this.#calls.flatMap(({ from, to, amount, after, verdict }): BoundVerdict[] => {
      if (verdict === undefined) return []
      const later = transfers.filter(({ startedAt }) => startedAt > verdict.endedAt).map(({ version }) => version)
      return [{ from, to, amount, key: verdict.key, after, before: Math.min(at + 1, ...later) }]
    })
    const items = this.logs.flatMap(({ items }) => items)
    const watched = items.flatMap(({ version, events }) => readingsOf(version, events))
    const readings = [...this.#readings, ...watched].filter((reading) => reading.at <= at)
    Object.assign(this.counts, { transfers: transfers.length, verdicts: verdicts.length, readings: readings.length })
    const misjudged = this.#calls.find(
      ({ receipt, outcome, version }) => outcome !== 'unknown' && versions.get(receipt) !== version,
    )
    const torn = items.find(
      ({ events, reset, more }) => !reset && !more && ![0, 3].includes(events.length) && events.length < STOCKS.length,
    )
    const fault =
      checkStocks(this.#options, transfers, readings, verdicts) ??
      (misjudged && `the receipt of ${JSON.stringify(misjudged)} has the version ${versions.get(misjudged.receipt)}`) ??
      (torn && `a watch saw only ${torn.events.length} writes of the transfer at ${torn.version}`)
    if (fault !== undefined) this.violations.push(`stocks: ${fault}`)
  }

  async #tryScan(): Promise<ScanResult | undefined> {
    const deadlineMs = this.cluster.clock.now() + 1_000
    const scan = await this.attemptOn(this.pickGatewayOrClient(), ({ router }) => router.scan(SCAN, deadlineMs))
    if (scan instanceof Error) return undefined
    this.#readings.push(...readingsOf(scan.at, scan.entries))
    return scan
  }

  async #tryGet(): Promise<void> {
    const key = oneOf(this.random, STOCKS)
    const [after, deadlineMs] = [this.#newest, this.cluster.clock.now() + 1_000]
    const found = await this.attemptOn(this.pickGatewayOrClient(), (node) => get(node, key, deadlineMs))
    // A value that is older than an acknowledged transfer must still have been the newest then.
    if (!(found instanceof Error))
      for (const at of [found.version, Math.max(found.version, after)])
        this.#readings.push({ key, at, value: Number(found.value) })
  }

  async #act(): Promise<void> {
    const { random } = this
    if (this.#calls.length === CALLS_MAX) return
    const [from, to] = sample(random, STOCKS, 2) as [Key, Key]
    const id = this.#calls.length + 1
    const receipt = `${oneOf(random, [from, to, oneOf(random, STOCKS)])}/${id}`
    const started = { receipt, startedAt: this.historyTime(), after: this.#newest }
    const call: Call = { from, to, amount: 1 + random.below(AMOUNT_MAX), outcome: 'not-written', ...started }
    this.#calls.push(call)
    const isBatch = random.below(4) > 0
    const idempotency = isBatch && random.below(2) === 0 ? Buffer.alloc(32) : undefined
    idempotency?.writeUInt32LE(id)
    const send = isBatch ? this.#batch(call) : this.#transaction(call)
    // Only an idempotency key makes it safe to repeat a call, also after its answer.
    while (!(await this.#try(call, send, idempotency)) || random.below(4) === 0) {
      if (idempotency === undefined) return
      this.counts.repeats++
      await this.sleep(1 + this.randomMs(PAUSE_MS_MAX))
    }
  }

  #additionsOf({ from, to, amount }: Transfer): AddMutation[] {
    return [
      { kind: 'add', key: from, by: -amount, min: 0 },
      { kind: 'add', key: to, by: amount, max: this.#options.capacity },
    ]
  }

  #batch(call: Call): Send {
    const mutations: Mutation[] = [...this.#additionsOf(call), { kind: 'put', key: call.receipt, value: Buffer.of() }]
    return async ({ router }, deadlineMs, idempotency) =>
      this.#noteWritten(
        call,
        await router.transactions.write(mutations, deadlineMs, idempotency && (() => idempotency)),
      )
  }

  /** It only adds, or reads a sum after adding, or computes both stocks itself and puts them. */
  #transaction(call: Call): Send {
    const style = oneOf(this.random, ['adds', 'reads', 'puts'] as const)
    const isolation = oneOf(this.random, ['snapshot', 'serializable'] as const)
    const act = async (view: TransactionView): Promise<void> => {
      view.write(call.receipt, Buffer.of())
      for (const addition of this.#additionsOf(call)) {
        const { key } = addition
        if (style === 'puts') view.write(key, (await view.get(key))!.value)
        view.write(key, addition)
      }
      if (style === 'reads') await view.get(call.from)
    }
    return (node, deadlineMs) => {
      const commit: TransactionHost['commit'] = async (change) =>
        this.#noteWritten(call, await node.router.transactions.commit(change, deadlineMs))
      return runTransaction({ ...transactionHost(node, this.cluster.clock, deadlineMs), commit }, isolation, act)
    }
  }

  #noteWritten(call: Call, version: Version): Version {
    if ((call.version ?? version) !== version || call.verdict !== undefined)
      this.violations.push(`stocks: a repeat of ${JSON.stringify(call)} got the version ${version}`)
    call.version = version
    this.#newest = Math.max(this.#newest, version)
    return version
  }

  /** Sends the call once. Returns true if it got a final answer, or can get none any more. */
  async #try(call: Call, send: Send, idempotency: Uint8Array | undefined): Promise<boolean> {
    const machine = this.pickGatewayOrClient()
    if (machine === undefined) return this.isStopped
    // The short timeout leaves many outcomes unknown.
    const deadlineMs = this.cluster.clock.now() + 1 + this.random.below(oneOf(this.random, [40, 1_000, 3_000, 3_000]))
    const error = await this.attemptOn(machine, (node) => send(node, deadlineMs, idempotency))
    if (!(error instanceof Error)) call.outcome = 'written'
    else if (error instanceof CordilleraError && error.code === 'OUT_OF_BOUNDS') {
      const key = error.details!.storedKey as Key
      if (call.outcome === 'written' || key !== (call.verdict?.key ?? key))
        this.violations.push(`stocks: a repeat of ${JSON.stringify(call)} failed at ${JSON.stringify(key)}`)
      call.verdict ??= { key, endedAt: this.historyTime() }
      call.outcome = 'not-written'
    } else {
      const isUnknown = error === LOST || hasCode(error, 'OUTCOME_UNKNOWN')
      if (isUnknown && call.outcome === 'not-written' && call.verdict === undefined) call.outcome = 'unknown'
      return false
    }
    return true
  }
}

function readingsOf(at: Version, entries: readonly { key: Key; value: Uint8Array }[]): CounterReading[] {
  return entries
    .filter(({ key }) => STOCKS.includes(key))
    .map(({ key, value }) => ({ key, at, value: Number(Buffer.from(value).toString()) }))
}
