import type { Changes, KeyedEntry } from 'cordillera'
import { checkLinearizable } from '#simulation-tests/checkers/linearizability.js'
import { checkTransactions, type RecordedTransaction } from '#simulation-tests/checkers/transaction-checker.js'
import { checkWatches } from '#simulation-tests/checkers/watch-checker.js'
import { AgeingChecker } from './ageing-checker.ts'
import type { CodedError } from './cluster.ts'

export type FeedItem = Changes<string, Buffer>
type Model = Map<string, { value: Buffer; version: number }>

interface Scan {
  at: number
  entries: KeyedEntry<string, Buffer>[]
}

interface Call {
  key: string
  invokedAt: number
  returnedAt: number
}

export interface Write extends Call {
  id: number
  value: string
  /** The version according to the acknowledgement. */
  version?: number
  /** The version according to the feed. */
  appliedAt?: number
}

export const TTL_MS = 3_000
const TIMESTAMPS_PER_MS = 1_000

/** The first character spreads the keys of each kind over all ranges. */
export const keyOf = (kind: string, i: number) => `${((i * 7) % 36).toString(36)}-${kind}-${i}`
export const kindOf = (key: string) => key.split('-')[1]!
export const hasTtl = (key: string) => ['ttl', 'cache'].includes(kindOf(key))
const ttlOf = (key: string) => (hasTtl(key) ? TTL_MS * TIMESTAMPS_PER_MS : Infinity)
/** A value is the id of its write, followed by numbers or padding. This cuts the padding short. */
export const textOf = (value: Buffer | undefined) => value?.toString('latin1', 0, 64)
export const numbersOf = (text: string | undefined) => text?.split(' ').slice(1).map(Number) ?? [0, 0]

/**
 * Records what the clients did, and checks it one window at a time.
 *
 * A watch of all keys, the *feed*, puts the writes in order, and `model` is its replay. The feed
 * itself is checked against the clients' outcomes and a scan. Only the model and the writes with an
 * unknown outcome pass from one window to the next.
 */
export class HistoryChecker {
  /** The entries at `version`. */
  model: Model = new Map()
  version = 0
  /** The items of the feed that are not checked yet. */
  items: FeedItem[] = []
  /** The writes that may have taken effect, by id, until the feed has shown them. */
  writes = new Map<number, Write>()
  deletes: { key: string; version: number }[] = []
  reads: (Call & { kind: 'get'; value: string | null })[] = []
  attempts: (Omit<RecordedTransaction, 'wrote' | 'version'> & { writes: Write[] })[] = []
  /** For each counter: how many additions were acknowledged, and how many are in doubt. */
  counters = new Map<string, { acknowledged: number; unknown: number; highest: number }>()
  ageing = new AgeingChecker(ttlOf)
  #lastId = 0

  /** Registers a put before it is sent. */
  begin(key: string, payload: string | number): Write {
    const id = ++this.#lastId
    const write = { id, key, value: `${id} ${payload}`, invokedAt: performance.now(), returnedAt: Infinity }
    this.writes.set(id, write)
    return write
  }

  /** From now on, it is a violation if one of these writes takes effect. */
  refuse(writes: Write[]) {
    for (const { id } of writes) this.writes.delete(id)
  }

  /** Records the outcome of `writes`. `sending` resolves to their version. */
  async settle(writes: Write[], sending: Promise<number>) {
    try {
      const version = await sending
      for (const write of writes)
        Object.assign(write, { version, returnedAt: performance.now() } satisfies Partial<Write>)
    } catch (error) {
      if ((error as CodedError).code !== 'OUTCOME_UNKNOWN') this.refuse(writes)
      throw error
    }
  }

  /** Returns the violations. No call may be running, and `items` must reach past the scan. */
  check(items: FeedItem[], scan: Scan) {
    const before = new Map(this.model)
    const problems = [
      this.#checkFeed(items, scan),
      this.#checkRegisters(),
      ...items.flatMap((item) => this.#apply(item)),
      ...this.ageing.checkPagesBefore(this.model, Infinity),
      ...this.#checkTransactions(before, items),
      ...this.#checkTotals(),
    ]
    this.deletes = []
    this.reads = []
    this.attempts = []
    return problems.filter((problem) => problem !== undefined)
  }

  #checkFeed(items: FeedItem[], scan: Scan) {
    const events = [...this.model].map(([key, { value }]) => ({ type: 'put' as const, key, value }))
    // The checker takes the router's events, in which a removal has an empty value.
    const changes = items.map((item) => ({
      ...item,
      events: item.events.map(({ type, key, value = Buffer.alloc(0) }) => ({ type, key, value })),
    }))
    const log = {
      start: '',
      end: '\xff',
      items: [{ version: this.version, events }, ...changes],
      through: items.at(-1)!.version,
    }
    return checkWatches([log], { scans: [{ ...scan, more: false }], acknowledged: this.deletes, ttlOf })
  }

  #checkRegisters() {
    const initial = [...this.model].map(([key, { value }]) => ({ key, value, invokedAt: 0, returnedAt: 0 }))
    const puts = [...initial, ...this.writes.values()].filter(({ key }) => kindOf(key) === 'register')
    const operations = [...puts.map((put) => ({ ...put, kind: 'put' as const, value: `${put.value}` })), ...this.reads]
    const verdict = checkLinearizable(operations.map((operation, client) => ({ client, ...operation })))
    return verdict.ok ? undefined : `${verdict.key} is not linearizable: ${verdict.detail}`
  }

  #apply({ version, events }: FeedItem) {
    const problems: (string | undefined)[] = this.ageing.checkPagesBefore(this.model, version)
    let moneyMade = 0
    for (const { type, key, value } of events) {
      const [text, previous] = [textOf(value), textOf(this.model.get(key)?.value)]
      problems.push(this.ageing.checkRemoval(this.model, { type, key }, version))
      if (type === 'put') this.model.set(key, { value, version })
      else this.model.delete(key)
      if (type !== 'put' || kindOf(key) === 'counter') continue
      const what = `"${text}" of ${key} at ${version}`
      const write = this.writes.get(Number.parseInt(text!, 10))
      if (write?.key !== key || write.value !== value.toString('latin1')) {
        problems.push(`${what} was refused, never sent, or applied twice`)
      } else {
        if ((write.version ?? version) !== version) problems.push(`${what} was acknowledged at ${write.version}`)
        write.appliedAt = version
        this.writes.delete(write.id)
      }
      const [[number, token], [numberBefore, tokenBefore]] = [numbersOf(text), numbersOf(previous)]
      if (kindOf(key) === 'account') moneyMade += number! - numberBefore!
      if (kindOf(key) === 'fenced' && (number !== numberBefore! + 1 || token! < tokenBefore!)) {
        problems.push(`a lock had two holders: ${what} follows "${previous}"`)
      }
    }
    if (moneyMade !== 0) problems.push(`the sum of the accounts changed by ${moneyMade} at ${version}`)
    this.version = version
    return problems
  }

  #checkTransactions(before: Model, items: FeedItem[]) {
    const initial = [...before].map(([key, { value, version }]) => ({ version, events: [{ key, value }] }))
    const blind = [...initial, ...items].map(({ version, events }): RecordedTransaction => {
      const accounts = events.filter(({ key }) => kindOf(key) === 'account')
      const wrote = new Map(accounts.map(({ key, value }) => [key, textOf(value)]))
      return { name: 'the feed', isolation: 'blind', at: 0, seen: new Map(), wrote, version }
    })
    const attempts = this.attempts.map(({ writes, ...attempt }) => ({
      ...attempt,
      wrote: new Map(writes.map(({ key, value }) => [key, value])),
      version: writes[0]?.appliedAt ?? 0,
    }))
    return checkTransactions([...blind, ...attempts])
  }

  *#checkTotals() {
    for (const write of this.writes.values()) {
      if (write.version === undefined) continue
      yield `write ${write.id} of ${write.key} was acknowledged at ${write.version}, but is lost`
      this.writes.delete(write.id)
    }
    for (const [key, { acknowledged, unknown }] of this.counters) {
      const sum = Number(textOf(this.model.get(key)?.value) ?? 0)
      if (sum >= acknowledged && sum <= acknowledged + unknown) continue
      yield `${key} is ${sum} after ${acknowledged} acknowledged and ${unknown} unknown additions`
    }
  }
}
