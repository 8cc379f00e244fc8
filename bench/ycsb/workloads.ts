import { randomBytes } from 'node:crypto'
import { times } from '../support/documents.ts'
import { anyOf, below } from '../support/keys.ts'
import { isMetering, METERING, type Meter, type MeteringName, runMetering } from './metering.ts'

/** A to F follow Cooper et al., "Benchmarking Cloud Serving Systems with YCSB" (2010). */
export const WORKLOADS = {
  A: 'A: half reads, half updates',
  B: 'B: 95 % reads',
  C: 'C: only reads',
  D: 'D: reads of new records',
  E: 'E: short scans',
  F: 'F: half reads, half read-modify-writes',
  transfer: 'transfers among 10,000 accounts',
  'hot-transfer': 'transfers among ten accounts',
  adds: 'two additions with a floor among 10,000 accounts',
  'hot-adds': 'two additions with a floor among ten accounts',
  orders: 'orders for one popular item',
  ...METERING,
}
export type WorkloadName = keyof typeof WORKLOADS

/** Metering starts with empty tables. All other workloads need the records or the accounts. */
export const needsRecords = (names: WorkloadName[]) => !names.every(isMetering)

type Field = `field${number}`
export type UserRecord = { changes: number; [field: Field]: string }
export type Pair<Item> = [Item, Item]

export const FIELDS = Array.from({ length: 10 }, (_, i): Field => `field${i}`)
export const RECORDS_MIN = 1_000

const FIELD_BYTES = 100
const SCAN_MAX = 100
const ACCOUNTS = 10_000
const HOT_ACCOUNTS = 10
const BALANCE = 1_000_000
/** The popular item is one more account, which no run can exhaust. */
const STOCK = 2_000_000_000
/** How many of the most popular records are checked for lost updates. */
const CHECKED_RECORDS = 10
const HASHES = 2 ** 32
const LETTERS = randomBytes(12 * 2 ** 20).toString('base64')

/** The key at this fraction of a table, such as `user` or `account`. */
export function keyAt(table: string, fraction: number) {
  return table + `${Math.floor(fraction * HASHES)}`.padStart(10, '0')
}

/** Fibonacci hashing spreads popular and new records evenly, and never repeats a key. */
const fractionOf = (n: number) => (Math.imul(n + 1, 0x9e3779b1) >>> 0) / HASHES
const recordKey = (n: number) => keyAt('user', fractionOf(n))
const accountKey = (n: number) => keyAt('account', fractionOf(n))

function newText() {
  const at = below(LETTERS.length - FIELD_BYTES)
  return LETTERS.slice(at, at + FIELD_BYTES)
}

/** Workload F raises `changes`, which reveals a lost update. */
export function newRecord() {
  const record: UserRecord = { changes: 0 }
  for (const field of FIELDS) record[field] = newText()
  return record
}

const THETA = 0.99
const zetaOf = (count: number) => times(count, (i) => (i + 1) ** -THETA).reduce((sum, term) => sum + term)

/** Draws ranks from 0, as YCSB does, with the method of Gray et al. (SIGMOD 1994). */
function zipfian(count: number, zeta = zetaOf(count)) {
  const firstTwo = zetaOf(2)
  const eta = (1 - (2 / count) ** (1 - THETA)) / (1 - firstTwo / zeta)
  return () => {
    const u = Math.random()
    if (u * zeta < firstTwo) return u * zeta < 1 ? 0 : 1
    return Math.floor(count * (eta * u - eta + 1) ** (1 / (1 - THETA)))
  }
}

/** YCSB folds ten billion ranks onto the records, so the hottest always gets 3.8 % of the calls. */
const popularRank = zipfian(1e10, 26.469)

export interface Store {
  loadRecords(entries: [string, UserRecord][]): unknown
  loadAccounts(entries: [string, number][]): unknown
  afterLoad?(): unknown
  read(key: string): Promise<UserRecord | undefined>
  insert(key: string, record: UserRecord): unknown
  /** Returns `limit` records from `key` on. */
  scan(key: string, limit: number): Promise<UserRecord[]>
  /** Sets a field, or else replaces the whole record. */
  update(key: string, field: Field, text: string): unknown
  /** Sets a field and raises `changes`, without losing an update. */
  modify(key: string, field: Field, text: string): unknown
  /** Replaces two balances atomically. */
  transfer(keys: Pair<string>, decide: (balances: Pair<number>) => Pair<number>): unknown
  /** Moves the amount with one call or statement, which would fail if it left less than 0. */
  move(keys: Pair<string>, amount: number): unknown
  /** Takes 1 from the account in the same way, and stores an order under a new key. */
  order(account: string, key: string): unknown
  balances(): Promise<Iterable<[string, number]>>
  /** A system runs only the kinds of metering that it has here. */
  meters: Partial<Record<MeteringName, Meter>>
}

/** The calls of each workload, and a check of their results. */
export class Workloads {
  #store
  #records
  #recentRank
  #nextInsert
  /** All records below this number exist. */
  #inserted
  #insertedEarly = new Set<number>()
  #balances = new Map(times(ACCOUNTS, (n) => [accountKey(n), BALANCE])).set(accountKey(ACCOUNTS), STOCK)
  #orders = 0
  #changes: number[] = []
  #hours = 0

  constructor(store: Store, records: number) {
    this.#store = store
    this.#records = this.#nextInsert = this.#inserted = records
    this.#recentRank = zipfian(records)
  }

  calls: Record<Exclude<WorkloadName, MeteringName>, () => unknown> = {
    A: () => (Math.random() < 0.5 ? this.#read(this.#popular()) : this.#update()),
    B: () => (Math.random() < 0.95 ? this.#read(this.#popular()) : this.#update()),
    C: () => this.#read(this.#popular()),
    D: () => (Math.random() < 0.95 ? this.#read(this.#inserted - 1 - this.#recentRank()) : this.#insert()),
    E: () => (Math.random() < 0.95 ? this.#scan() : this.#insert()),
    F: () => (Math.random() < 0.5 ? this.#read(this.#popular()) : this.#modify()),
    transfer: () => this.#transfer(ACCOUNTS),
    'hot-transfer': () => this.#transfer(HOT_ACCOUNTS),
    adds: () => this.#move(ACCOUNTS),
    'hot-adds': () => this.#move(HOT_ACCOUNTS),
    orders: () => this.#order(),
  }

  canRun(name: WorkloadName) {
    return !isMetering(name) || name in this.#store.meters
  }

  async load() {
    await loadInOrder(times(this.#records, recordKey), newRecord, this.#store.loadRecords)
    await loadInOrder([...this.#balances.keys()], (key) => this.#balances.get(key)!, this.#store.loadAccounts)
    await this.#store.afterLoad?.()
  }

  /** Passes one workload's call to `drive`, and throws if the store has lost any of its writes. */
  async run<Result>(name: WorkloadName, drive: (call: () => unknown) => Promise<Result>) {
    if (isMetering(name)) return runMetering(this.#store.meters[name]!, ++this.#hours, drive)
    // Other workloads may have replaced the records.
    if (name === 'F') this.#changes = await this.#readChanges()
    const result = await drive(this.calls[name])
    if (name === 'F' && `${await this.#readChanges()}` !== `${this.#changes}`) throw new Error('An update was lost.')
    if (/transfer|adds|orders/.test(name)) {
      const found = new Map(await this.#store.balances())
      for (const [key, balance] of this.#balances) {
        if (found.get(key) !== balance) throw new Error(`${key} holds ${found.get(key)} instead of ${balance}.`)
      }
    }
    return result
  }

  #readChanges() {
    return Promise.all(times(CHECKED_RECORDS, async (n) => (await this.#read(n)).changes))
  }

  #popular() {
    return popularRank() % this.#records
  }

  async #read(n: number) {
    const record = await this.#store.read(recordKey(n))
    if (record?.field9?.length !== FIELD_BYTES) throw new Error('A record is missing or truncated.')
    return record
  }

  #update() {
    return this.#store.update(recordKey(this.#popular()), anyOf(FIELDS), newText())
  }

  async #insert() {
    const n = this.#nextInsert++
    await this.#store.insert(recordKey(n), newRecord())
    this.#insertedEarly.add(n)
    while (this.#insertedEarly.delete(this.#inserted)) this.#inserted++
  }

  async #scan() {
    const n = this.#popular()
    const limit = 1 + below(SCAN_MAX)
    const end = fractionOf(n) + (2 * limit + 5) / this.#records
    const found = await this.#store.scan(recordKey(n), limit)
    const isComplete = found.length === limit || (end > 1 && found.length < limit)
    if (!isComplete || found.at(-1)?.field9?.length !== FIELD_BYTES) throw new Error('A scan has the wrong records.')
  }

  async #modify() {
    const n = this.#popular()
    await this.#store.modify(recordKey(n), anyOf(FIELDS), newText())
    if (n < CHECKED_RECORDS) this.#changes[n]!++
  }

  async #transfer(accounts: number) {
    const [from, to] = pairAmong(accounts)
    let amount = 0
    await this.#store.transfer([from, to], ([source, target]) => {
      amount = Math.min(source, 1 + below(10))
      return [source - amount, target + amount]
    })
    this.#book(from, -amount)
    this.#book(to, amount)
  }

  async #move(accounts: number) {
    const [[from, to], amount] = [pairAmong(accounts), 1 + below(10)]
    await this.#store.move([from, to], amount)
    this.#book(from, -amount)
    this.#book(to, amount)
  }

  async #order() {
    await this.#store.order(accountKey(ACCOUNTS), keyAt('order', fractionOf(this.#orders++)))
    this.#book(accountKey(ACCOUNTS), -1)
  }

  #book(key: string, amount: number) {
    this.#balances.set(key, this.#balances.get(key)! + amount)
  }
}

function pairAmong(accounts: number): Pair<string> {
  const first = below(accounts)
  return [accountKey(first), accountKey((first + 1 + below(accounts - 1)) % accounts)]
}

async function loadInOrder<Value>(
  keys: string[],
  newValue: (key: string) => Value,
  write: (entries: [string, Value][]) => unknown,
) {
  keys.sort()
  const chain = async () => {
    while (keys.length > 0) await write(keys.splice(0, 100).map((key) => [key, newValue(key)]))
  }
  await Promise.all(times(8, chain))
}
