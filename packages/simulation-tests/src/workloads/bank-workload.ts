import { Buffer } from 'node:buffer'
import { CordilleraError, type Version } from '@cordillera/base'
import { keyAtFraction, type Mutation } from '@cordillera/ranges'
import { oneOf, sample } from '@cordillera/simulator'
import { wrongSum } from '../checkers/invariants.js'
import { checkLinearizable } from '../checkers/linearizability.js'
import type { Operation } from '../checkers/operation.js'
import type { SimulatedCluster } from '../simulated-cluster.js'
import type { OptionsOf } from './read-options.js'
import { FULL_SCAN, get, PREFIX, put, scanAll, seenOf } from './requests.js'
import { type Caller, type Machine, Workload } from './workload.js'

export const OPENING_BALANCE = 100
/** Short enough for transfers to collide. Shorter pauses would make runs slower. */
const THINK_MS_MAX = 150

interface Account {
  readonly key: string
  readonly version: Version
  readonly balance: number
  /** Null if the account was never written. */
  readonly stored: string | null
}

/**
 * Moves money between accounts in different ranges. A client reads all accounts at one snapshot,
 * then writes up to three of them in a conditional, atomic batch. Every snapshot must show the same
 * sum, no failed batch may be visible, and each account must be linearizable.
 */
export class BankWorkload extends Workload {
  readonly counts = { transfers: 0, conflicts: 0, unknown: 0, refused: 0, audits: 0 }
  readonly #options: OptionsOf<'bank'>
  readonly #keys: readonly string[]
  readonly #history: Operation[] = []
  #tags = 0

  constructor(cluster: SimulatedCluster, options: OptionsOf<'bank'>) {
    super(cluster)
    this.#options = options
    this.#keys = Array.from(
      { length: options.accounts },
      (_, i) => `${keyAtFraction((i + 0.5) / options.accounts)}-account`,
    )
  }

  /** Number of operations with a definite answer. */
  get operations(): number {
    return this.counts.transfers + this.counts.conflicts + this.counts.audits
  }

  start(): void {
    for (let i = 0; i < this.#options.clients; i++) void this.#work(i)
  }

  /** Call once the clients are idle. */
  check(): void {
    const verdict = checkLinearizable(this.#history)
    if (!verdict.ok) this.violations.push(`not linearizable: account ${verdict.key}: ${verdict.detail}`)
  }

  async #work(client: number): Promise<void> {
    while (!this.isStopped) {
      await this.sleep(this.randomMs(THINK_MS_MAX))
      const machine = this.isStopped ? undefined : this.pickGatewayOrClient()
      if (machine === undefined) continue
      this.busy++
      await this.#act(client, machine)
      this.busy--
    }
  }

  async #act(client: number, machine: Machine): Promise<void> {
    const deadlineMs = this.cluster.clock.now() + 200 + this.random.below(2_000)
    if (this.random.below(6) === 0) {
      await this.#readOne(client, machine, deadlineMs)
      return
    }
    const accounts = await this.#audit(client, machine, deadlineMs)
    if (accounts === undefined || machine.node === undefined) return
    if (this.random.below(8) === 0) await this.#write(client, machine, [oneOf(this.random, accounts)], [0], deadlineMs)
    else {
      const chosen = sample(this.random, accounts, this.random.below(3) === 0 ? 3 : 2)
      const amount = 1 + this.random.below(20)
      const changes = chosen.length === 3 ? [-2 * amount, amount, amount] : [-amount, amount]
      await this.#write(client, machine, chosen, changes, deadlineMs)
    }
  }

  /** Reads all accounts at one snapshot and checks their sum. */
  async #audit(client: number, machine: Machine, deadlineMs: number): Promise<readonly Account[] | undefined> {
    const invokedAt = this.historyTime()
    const page = await this.attemptOn(machine, (node) => scanAll(node, FULL_SCAN, deadlineMs))
    if (page instanceof Error) return undefined
    const returnedAt = this.historyTime()
    const entries = new Map(page.entries.map((entry) => [entry.key, entry]))
    const accounts = this.#keys.map((key): Account => {
      const { version, value: stored } = seenOf(entries.get(PREFIX + key))
      this.#history.push({ client, key, kind: 'get', value: stored, invokedAt, returnedAt })
      return { key, version, stored, balance: balanceOf(stored) }
    })
    const balances = accounts.map(({ balance }) => balance)
    const sum = wrongSum(balances, OPENING_BALANCE)
    this.counts.audits++
    if (sum !== undefined) {
      const shown = accounts.map(({ key, version, stored }) => `${key}=${stored}@${version}`).join(', ')
      this.violations.push(`bank: at ${page.at} the accounts hold ${sum}: ${shown}`)
    }
    return accounts
  }

  async #readOne(client: number, machine: Machine, deadlineMs: number): Promise<void> {
    const key = oneOf(this.random, this.#keys)
    const invokedAt = this.historyTime()
    const seen = await this.attemptOn(machine, (node) => get(node, PREFIX + key, deadlineMs))
    if (seen instanceof Error) return
    this.counts.audits++
    this.#history.push({ client, key, kind: 'get', value: seen.value, invokedAt, returnedAt: this.historyTime() })
  }

  async #write(
    client: number,
    machine: Machine,
    accounts: readonly Account[],
    changes: readonly number[],
    deadlineMs: number,
  ): Promise<void> {
    const tag = ++this.#tags
    const values = accounts.map(({ balance }, i) => `${balance + changes[i]!} #${tag}`)
    const mutations = accounts.map(({ key, version }, i): Mutation => {
      const guard = { ifVersion: version }
      return { kind: 'put', key: PREFIX + key, value: Buffer.from(values[i]!), guard }
    })
    const invokedAt = this.historyTime()
    const write = (node: Caller) =>
      accounts.length > 1
        ? node.router.transactions.write(mutations, deadlineMs)
        : put(node, PREFIX + accounts[0]!.key, values[0]!, deadlineMs, { ifVersion: accounts[0]!.version })
    const answer = await this.attemptOn(machine, write)
    const outcome = answer instanceof CordilleraError ? answer.code : answer instanceof Error ? 'lost' : 'ok'
    this.cluster.trace.noteText(`${this.cluster.clock.now()} ${client} bank ${tag} ${outcome} ${answer}`)
    const isUnknown = outcome === 'lost' || outcome === 'OUTCOME_UNKNOWN'
    if (outcome === 'ok') this.counts.transfers++
    else if (isUnknown) this.counts.unknown++
    else if (outcome === 'VERSION_MISMATCH') this.counts.conflicts++
    else this.counts.refused++
    if (outcome !== 'ok' && !isUnknown) return
    const returnedAt = isUnknown ? Number.POSITIVE_INFINITY : this.historyTime()
    for (const [i, { key, stored: expected }] of accounts.entries()) {
      this.#history.push({ client, key, kind: 'put', value: values[i]!, expected, invokedAt, returnedAt })
    }
  }
}

export function balanceOf(stored: string | null | undefined): number {
  return typeof stored !== 'string' ? OPENING_BALANCE : Number(stored.split(' ')[0])
}
