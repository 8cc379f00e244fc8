import { Buffer } from 'node:buffer'
import { CordilleraError, type Key, promised, type Version } from '@cordillera/base'
import { keyAtFraction, type Mutation, TIMESTAMPS_PER_MS, type WriteGuard } from '@cordillera/ranges'
import { runTransaction, type TransactionHost } from '@cordillera/router'
import { oneOf, sample } from '@cordillera/simulator'
import { type Call, checkStrictSerializable } from '../checkers/strict-serializability.js'
import type { SimulatedCluster } from '../simulated-cluster.js'
import { FULL_SCAN, get, PREFIX, put, scanAll, seenOf, transactionHost, type VersionedText } from './requests.js'
import { type Caller, Workload } from './workload.js'

/** It also bounds the TTLs, so that values expire between one race and the next. */
const THINK_MS_MAX = 300
/** No longer than an election, so that faults cause unknown outcomes and retries. */
const TIMEOUT_MS = 1_000
/** A call to a stopped node fails at once, and virtual time must still advance. */
const FAILED_CALL_PAUSE_MS = 50
const FOREVER = Number.POSITIVE_INFINITY
const KEYS = [0.05, 0.35, 0.4, 0.65, 0.95].map((fraction) => `${PREFIX}${keyAtFraction(fraction)}ordered`)
const COUNTER = `${PREFIX}${keyAtFraction(0.2)}ordered-sum`

type Act<T> = (node: Caller, deadlineMs: number) => Promise<T>

interface Recorded extends Call {
  at: Version | undefined
  returnedAt: number
  readonly reads: Map<Key, Version>
  readonly writes: Map<Key, number>
  /** The value that it wrote. If `at` is unknown, a reader of this value can tell it. */
  value?: string
}

/**
 * Mixes gets, scans, puts, deletes, conditional writes, batches, counters, expiring values and
 * serializable transactions on the same keys, and checks that one order explains them all.
 *
 * Each client starts three calls at once. Whenever one returns, the client gets the keys of those
 * that are still running, because only such a get can miss a write with a lower version.
 */
export class StrictSerializabilityWorkload extends Workload {
  readonly counts = { calls: 0, racingGets: 0 }
  readonly acknowledged: { readonly key: Key; readonly version: Version }[] = []
  readonly #clients: number
  readonly #calls: Recorded[] = []
  /** The version of every value that was read. No two writes have the same value. */
  readonly #versionOf = new Map<string, Version>()
  readonly #lastSeen = new Map<Key, Version>()
  #ids = 0

  constructor(cluster: SimulatedCluster, { clients }: { readonly clients: number }) {
    super(cluster)
    this.#clients = clients
  }

  start(): void {
    for (let i = 0; i < this.#clients; i++) void this.repeat(() => this.#race())
  }

  /** Call once the clients are idle. */
  check(): void {
    for (const call of this.#calls) if (call.value !== undefined) call.at ??= this.#versionOf.get(call.value)
    // An `add` or an unanswered commit has no known version if nobody has read its value.
    const placed = this.#calls.filter(({ at, writes }) => at !== undefined || writes.size === 0)
    const written = new Set([0, ...placed.map(({ at }) => at)])
    // A failed condition reports no value, so it may have met such a commit.
    const calls = placed.filter(({ name, reads }) => !name.startsWith('failed') || written.has([...reads.values()][0]))
    this.counts.calls = calls.length
    const violation = checkStrictSerializable(calls)
    if (violation !== undefined) this.violations.push(`not strictly serializable: ${violation}`)
  }

  async #race(): Promise<void> {
    const running = new Set<Key>()
    const race = async (key: Key): Promise<void> => {
      running.add(key)
      await this.#act(key)
      running.delete(key)
      this.counts.racingGets += running.size
      await Promise.all((running.size > 0 ? [...running] : [key]).map((other) => this.#get(other)))
    }
    const keys = sample(this.random, [...KEYS, COUNTER]).slice(0, 3)
    await Promise.all(keys.map(race))
    await this.sleep(this.randomMs(THINK_MS_MAX))
  }

  #act(key: Key): Promise<void> {
    if (key === COUNTER) return this.#add()
    const other = oneOf(
      this.random,
      KEYS.filter((one) => one !== key),
    )
    const kind = oneOf(this.random, ['put', 'put', 'put', 'delete', 'batch', 'batch', 'transaction', 'scan'] as const)
    if (kind === 'scan') return this.#scan()
    if (kind === 'transaction') return this.#transact(key, other)
    return this.#write(kind, kind === 'batch' ? [key, other] : [key])
  }

  async #get(key: Key): Promise<void> {
    const call = this.#begin('get')
    const seen = await this.#attempt((node, deadlineMs) => get(node, key, deadlineMs))
    if (seen instanceof Error) return
    this.#note(call, key, seen)
    this.#end(call, undefined)
  }

  async #scan(): Promise<void> {
    const call = this.#begin('scan')
    const page = await this.#attempt((node, deadlineMs) => scanAll(node, FULL_SCAN, deadlineMs))
    if (page instanceof Error || page.more) return
    for (const key of [...KEYS, COUNTER]) this.#note(call, key, seenOf(page.entries.find((entry) => entry.key === key)))
    this.#end(call, page.at)
  }

  /** A third of the writes have a condition on their last key, and a third of the values expire. */
  async #write(kind: 'put' | 'delete' | 'batch', keys: readonly Key[]): Promise<void> {
    const call = this.#begin(kind)
    const last = keys.at(-1)!
    const ifVersion = this.random.below(3) === 0 ? (this.#lastSeen.get(last) ?? 0) : undefined
    const ttlMs = kind !== 'delete' && this.random.below(3) === 0 ? 1 + this.random.below(THINK_MS_MAX) : undefined
    const guardOf = (key: Key): WriteGuard => ({
      ...(ttlMs !== undefined && { ttlMs }),
      ...(ifVersion !== undefined && key === last && { ifVersion }),
    })
    const text = ttlMs === undefined ? call.name : `${call.name} ttlMs=${ttlMs}`
    const value = Buffer.from(text)
    const mutations = keys.map((key): Mutation => ({ kind: 'put', key, value, guard: guardOf(key) }))
    const answer = await this.#untilKnown((node, deadlineMs, idempotency) => {
      const guard = { idempotency, ...guardOf(last) }
      if (kind === 'batch') return node.router.transactions.write(mutations, deadlineMs, () => idempotency)
      if (kind === 'put') return put(node, last, text, deadlineMs, guard)
      return promised<number>((done) => node.router.delete(last, deadlineMs, done, { guard }))
    })
    if (answer instanceof CordilleraError) {
      const version = answer.details?.version as Version | undefined
      if (version !== undefined)
        this.#end({ ...call, name: `failed ${call.name}`, reads: new Map([[last, version]]) }, undefined)
      return
    }
    if (ifVersion !== undefined) call.reads.set(last, ifVersion)
    for (const key of keys) {
      call.writes.set(key, kind === 'delete' ? 0 : (ttlMs ?? FOREVER) * TIMESTAMPS_PER_MS)
      // Deleting a key on the condition that it is absent is not a change.
      if (kind !== 'delete' || ifVersion !== 0) this.acknowledged.push({ key, version: answer })
      this.#lastSeen.set(key, kind === 'delete' ? 0 : answer)
    }
    this.#end(call, answer)
  }

  async #add(): Promise<void> {
    const call = this.#begin('add')
    const sum = await this.#untilKnown(({ router }, deadlineMs, idempotency) =>
      promised<number>((done) =>
        router.modify(COUNTER, { step: 'add', by: 1 }, deadlineMs, done, { guard: { idempotency } }),
      ),
    )
    call.value = String(sum)
    call.writes.set(COUNTER, FOREVER)
    this.#end(call, undefined)
  }

  /** Reads both keys and writes the first. */
  async #transact(key: Key, other: Key): Promise<void> {
    const call = this.#begin('transaction')
    const hostOf = (node: Caller, deadlineMs: number): TransactionHost => ({
      ...transactionHost(node, this.cluster.clock, deadlineMs),
      backOff: async () => false,
      commit: async (change) => {
        call.at = await node.router.transactions.commit(change, deadlineMs)
        return call.at
      },
    })
    const error = await this.#attempt((node, deadlineMs) =>
      runTransaction(hostOf(node, deadlineMs), 'serializable', async (view) => {
        await Promise.all([key, other].map(async (read) => this.#note(call, read, seenOf(await view.get(read)))))
        view.write(key, Buffer.from(call.name))
      }),
    )
    if (error instanceof CordilleraError && error.code !== 'OUTCOME_UNKNOWN') return
    call.value = call.name
    call.writes.set(key, FOREVER)
    if (error === undefined) this.#end(call, call.at)
    else this.#calls.push(call)
  }

  #begin(kind: string): Recorded {
    const name = `${kind} #${++this.#ids}`
    const invokedAt = this.historyTime()
    return { name, invokedAt, returnedAt: FOREVER, at: undefined, reads: new Map(), writes: new Map() }
  }

  #note(call: Recorded, key: Key, { version, value }: VersionedText): void {
    call.reads.set(key, version)
    this.#lastSeen.set(key, version)
    if (value !== null) this.#versionOf.set(value, version)
  }

  #end(call: Recorded, at: Version | undefined): void {
    call.at = at
    call.returnedAt = this.historyTime()
    this.#calls.push(call)
  }

  /** Repeats a write under one idempotency id, until it succeeds or its condition fails. */
  async #untilKnown(
    write: (node: Caller, deadlineMs: number, idempotency: Uint8Array) => Promise<number>,
  ): Promise<number | CordilleraError> {
    const idempotency = Buffer.alloc(32)
    idempotency.writeUInt32LE(++this.#ids)
    for (;;) {
      const answer = await this.#attempt((node, deadlineMs) => write(node, deadlineMs, idempotency))
      if (!(answer instanceof Error)) return answer
      if (answer instanceof CordilleraError && answer.code === 'VERSION_MISMATCH') return answer
      await this.sleep(FAILED_CALL_PAUSE_MS)
    }
  }

  #attempt<T>(act: Act<T>): Promise<T | Error> {
    return this.attemptOn(this.pickGatewayOrClient(), (node) => act(node, this.cluster.clock.now() + TIMEOUT_MS))
  }
}

/** An expiring value names its time to live, so that watchers can check it. */
export function ttlMsIn(value: Uint8Array): number {
  return Number(/ ttlMs=(\d+)$/.exec(Buffer.from(value).toString())?.[1] ?? FOREVER)
}
