import { Buffer } from 'node:buffer'
import { CordilleraError, type Key, type Version } from '@cordillera/base'
import { keyAtFraction, keyspacePrefix, type Mutation, type VersionedValue } from '@cordillera/ranges'
import { runTransaction, type TransactionHost, type TransactionView } from '@cordillera/router'
import { sample } from '@cordillera/simulator'
import { wrongSum } from '../checkers/invariants.js'
import { checkTransactions, type RecordedTransaction } from '../checkers/transaction-checker.js'
import type { SimulatedCluster } from '../simulated-cluster.js'
import { balanceOf, OPENING_BALANCE } from './bank-workload.js'
import type { OptionsOf } from './read-options.js'
import { FULL_SCAN, PREFIX, transactionHost } from './requests.js'
import { type Caller, type Machine, Workload } from './workload.js'

/** Short enough for transactions to conflict. Shorter pauses would make runs slower. */
const THINK_MS_MAX = 200
/** Keeps the receipts within the single page that the final check reads. */
const ATTEMPTS_MAX = 2_000
/** A separate keyspace keeps the receipts out of other clients' scans. */
const RECEIPTS = keyspacePrefix('receipts')

interface Attempt extends Omit<RecordedTransaction, 'version'> {
  readonly receipt: Key
  readonly seen: Map<Key, string | undefined>
  readonly wrote: Map<Key, string | undefined>
  /** The commit version that the client received: 0 if not committed, undefined if unknown. */
  reported: Version | undefined
}

/** A receipt that was absent in a read that began after version `since` was acknowledged. */
interface Missed {
  readonly receipt: Key
  readonly since: Version
}

/**
 * Moves money between ranges in interactive transactions, half of them serializable. An account
 * with its opening balance is deleted, so keys appear and disappear. Each transaction also writes a
 * receipt, a unique key that later shows whether it committed and at which version.
 */
export class TransactionWorkload extends Workload {
  readonly counts = { committed: 0, conflicts: 0, unknown: 0, unavailable: 0, resets: 0 }
  readonly #options: OptionsOf<'transactions'>
  readonly #accounts: readonly Key[]
  readonly #attempts: Attempt[] = []
  readonly #missed: Missed[] = []
  readonly #resetting = new Set<Attempt>()

  constructor(cluster: SimulatedCluster, options: OptionsOf<'transactions'>) {
    super(cluster)
    this.#options = options
    this.#accounts = Array.from({ length: options.accounts }, (_, i) => keyAt((i + 0.5) / options.accounts, 'purse'))
  }

  start(): void {
    for (let i = 0; i < this.#options.clients; i++) void this.#work()
  }

  /** Call once the cluster is healed and the clients are idle. */
  async check(timeoutMs: number): Promise<void> {
    const machine = this.cluster.machines.find(({ node, isOutdated }) => node !== undefined && !isOutdated)!
    const { router } = machine.node!
    const plan = { ...FULL_SCAN, end: `${RECEIPTS}\xff`, limit: 10_000, bytesMax: 4 << 20 }
    const { entries } = await router.scan(plan, this.cluster.clock.now() + timeoutMs)
    const stored = new Map(entries.map((entry) => [entry.key, entry]))
    const recorded = this.#attempts.map((attempt): RecordedTransaction => {
      const version = stored.get(attempt.receipt)?.version ?? 0
      if (attempt.reported !== undefined && attempt.reported !== version) {
        this.violations.push(
          `transactions: ${attempt.name} returned ${attempt.reported}, but its receipt has ${version}`,
        )
      }
      return { ...attempt, version }
    })
    for (const { receipt, since } of this.#missed) {
      const version = stored.get(receipt)?.version ?? 0
      if (version > 0 && version < since)
        this.violations.push(`transactions: ${receipt}@${version} was missing after ${since} was acknowledged`)
    }
    const seen = new Map(this.#accounts.map((key) => [key, textOf(stored.get(key))]))
    const at = Number.MAX_SAFE_INTEGER
    recorded.push({ name: 'the final scan', isolation: 'snapshot', at, seen, wrote: new Map(), version: 0 })
    this.violations.push(...checkTransactions(recorded).map((text) => `transactions: ${text}`))
  }

  async #work(): Promise<void> {
    while (!this.isStopped && this.#attempts.length < ATTEMPTS_MAX) {
      await this.sleep(this.randomMs(THINK_MS_MAX))
      const machine = this.isStopped ? undefined : this.pickGatewayOrClient()
      if (machine === undefined) continue
      this.busy++
      const choice = this.random.below(8)
      await (choice < 2 ? this.#reset(machine) : choice === 2 ? this.#contend(machine) : this.#transact(machine))
      this.busy--
    }
  }

  /**
   * Any two of three accounts overlap, so these transactions wait in the lock wait queues of one
   * router.
   */
  async #contend(machine: Machine): Promise<void> {
    const accounts = sample(this.random, this.#accounts).slice(0, 3)
    await Promise.all(Array.from({ length: 3 + this.random.below(4) }, () => this.#transact(machine, accounts)))
  }

  async #transact(machine: Machine, accounts = this.#accounts): Promise<void> {
    const node = machine.node!
    const isolation = this.random.below(2) === 0 ? 'snapshot' : 'serializable'
    const deadlineMs = this.cluster.clock.now() + 500 + this.random.below(3_000)
    let attempt: Attempt
    const host = this.#host(node, deadlineMs, () => attempt)
    const running = runTransaction(host, isolation, (view) => {
      attempt = this.#begin(view.at, isolation)
      return this.#act(view, attempt, accounts)
    })
    const error = await this.attemptOn(machine, () => running)
    if (error === undefined) this.counts.committed++
    else if (!(error instanceof CordilleraError) || error.code === 'OUTCOME_UNKNOWN') this.counts.unknown++
    else if (error.code === 'TRANSACTION_CONFLICT') this.counts.conflicts++
    else this.counts.unavailable++
  }

  /**
   * Overwrites all accounts in one blind batch that preserves their sum. Once the batch is
   * acknowledged, every concurrent reset with a lower version must be visible.
   */
  async #reset(machine: Machine): Promise<void> {
    const node = machine.node!
    const attempt = this.#begin(0, 'blind')
    const balances = this.#accounts.map(() => OPENING_BALANCE)
    for (let i = 0; i + 1 < balances.length; i += 2) {
      const amount = this.random.below(20)
      balances[i]! += amount
      balances[i + 1]! -= amount
    }
    for (const [i, key] of this.#accounts.entries()) setBalance(attempt, key, balances[i]!)
    attempt.wrote.set(attempt.receipt, attempt.name)
    const mutations = sample(this.random, [...attempt.wrote]).map(
      ([key, value]): Mutation =>
        value === undefined ? { kind: 'delete', key } : { kind: 'put', key, value: Buffer.from(value) },
    )
    const deadlineMs = this.cluster.clock.now() + 500 + this.random.below(3_000)
    attempt.reported = undefined
    this.#resetting.add(attempt)
    const writing = node.router.transactions.write(mutations, deadlineMs).then(async (version) => {
      attempt.reported = version
      this.#resetting.delete(attempt)
      await Promise.all(
        [...this.#resetting].map(({ receipt }) => this.#probeReceipt(receipt, version, node, deadlineMs)),
      )
    })
    const error = await this.attemptOn(machine, () => writing)
    this.#resetting.delete(attempt)
    if (error === undefined) this.counts.resets++
    else if (error instanceof CordilleraError && error.code !== 'OUTCOME_UNKNOWN') attempt.reported ??= 0
  }

  async #probeReceipt(receipt: Key, since: Version, { router }: Caller, deadlineMs: number): Promise<void> {
    const isMissing = await new Promise<boolean>((resolve) =>
      router.get(receipt, deadlineMs, (error, found) => resolve(error === undefined && found === undefined)),
    )
    if (isMissing) this.#missed.push({ receipt, since })
  }

  #host(node: Caller, deadlineMs: number, current: () => Attempt): TransactionHost {
    return {
      ...transactionHost(node, this.cluster.clock, deadlineMs),
      commit: async (change) => {
        const attempt = current()
        attempt.reported = undefined
        try {
          attempt.reported = await node.router.transactions.commit(change, deadlineMs)
          return attempt.reported
        } catch (error) {
          if (error instanceof CordilleraError && error.code !== 'OUTCOME_UNKNOWN') attempt.reported = 0
          throw error
        }
      },
    }
  }

  #begin(at: Version, isolation: RecordedTransaction['isolation']): Attempt {
    const name = `#${this.#attempts.length + 1}`
    const receipt = `${RECEIPTS}${keyAtFraction(this.random.below(1_000) / 1_000)}${name}`
    const attempt = { name, isolation, at, receipt, seen: new Map(), wrote: new Map(), reported: 0 }
    this.#attempts.push(attempt)
    return attempt
  }

  async #act(view: TransactionView, attempt: Attempt, accounts: readonly Key[]): Promise<void> {
    const balances = this.random.below(3) === 0 ? await this.#audit(view) : await this.#readSome(view, accounts)
    for (const [key, found] of balances) attempt.seen.set(key, found)
    if (this.random.below(3) === 0) await this.sleep(this.randomMs(50))
    const [from, to, ...others] = sample(this.random, [...balances.keys()])
    const amount = this.random.below(4) === 0 ? 0 : 1 + this.random.below(20)
    setBalance(attempt, from!, balanceOf(balances.get(from!)) - amount)
    // With an amount of 0, the other accounts are only read, which allows write skew.
    if (amount > 0) setBalance(attempt, to!, balanceOf(balances.get(to!)) + amount)
    if (amount > 0 && others.length === 1) setBalance(attempt, others[0]!, balanceOf(balances.get(others[0]!)))
    attempt.wrote.set(attempt.receipt, attempt.name)
    for (const [key, value] of attempt.wrote) view.write(key, value === undefined ? undefined : Buffer.from(value))
  }

  async #readSome(view: TransactionView, accounts: readonly Key[]): Promise<Map<Key, string | undefined>> {
    const keys = sample(this.random, accounts).slice(0, 2 + this.random.below(2))
    const found = await Promise.all(keys.map((key) => view.get(key)))
    return new Map(keys.map((key, i) => [key, textOf(found[i])]))
  }

  /** Reads all accounts and checks their sum. */
  async #audit(view: TransactionView): Promise<Map<Key, string | undefined>> {
    const found = new Map<Key, string>()
    const [first, last] = [this.#accounts[0]!, this.#accounts.at(-1)!]
    let span = { start: first, end: `${last}\x00`, reverse: this.random.below(2) === 0 }
    for (;;) {
      const { entries, more } = await view.scan({ ...span, limit: 100, bytesMax: 1 << 20, values: true })
      for (const entry of entries) found.set(entry.key, textOf(entry)!)
      if (!more) break
      const end = entries.at(-1)!.key
      span = span.reverse ? { ...span, end } : { ...span, start: `${end}\x00` }
    }
    const balances = new Map(this.#accounts.map((key) => [key, found.get(key)]))
    const sum = wrongSum([...balances.values()].map(balanceOf), OPENING_BALANCE)
    if (sum !== undefined) {
      this.violations.push(`transactions: at ${view.at} the accounts hold ${sum}: ${JSON.stringify([...balances])}`)
    }
    return balances
  }
}

function keyAt(fraction: number, name: string): Key {
  return `${PREFIX}${keyAtFraction(fraction)}${name}`
}

function setBalance({ wrote, name }: Attempt, key: Key, balance: number): void {
  wrote.set(key, balance === OPENING_BALANCE ? undefined : `${balance} ${name}`)
}

function textOf(found: VersionedValue | undefined): string | undefined {
  return found && Buffer.from(found.value).toString()
}
