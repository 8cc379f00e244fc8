import type { Clock, Logger } from '@cordillera/base'
import { type Intent, idOf, type TransactionRecord, type TransactionTable } from '@cordillera/ranges'
import type { Replicas } from '@cordillera/replicas'
import type { Router } from '@cordillera/router'

/**
 * Ends transactions whose coordinator does not, at the leaders of the ranges where they have left something: a record
 * that is older than {@link ABANDONED_MS} is aborted unless it is decided, and its locks are resolved; a lock of that
 * age asks its transaction's record, which is aborted the same way. Ages count from when the present leader has first
 * seen them, by its own clock: to be wrong about one costs a slow coordinator another try, and nothing else.
 */
export interface AbandonedTransactionsDeps {
  readonly replicas: Pick<Replicas, 'awake'>
  readonly router: Pick<Router, 'transactions'>
  readonly clock: Clock
  readonly logger: Logger
}

export const ABANDONED_MS = 3_000
/** Transactions and locks seen to in one round. */
const ROUND_MAX = 256
const CALL_MS = 5_000

export class AbandonedTransactions {
  readonly #deps: AbandonedTransactionsDeps
  /** When what is there now was first seen. */
  #seenAtMs = new Map<string, number>()
  readonly #busy = new Set<string>()

  constructor(deps: AbandonedTransactionsDeps) {
    this.#deps = deps
  }

  /** To be called about once a second. Records come first, everywhere: one frees every lock of its transaction. */
  onRound(): void {
    const seen = new Map<string, number>()
    const tables: TransactionTable[] = []
    for (const replica of this.#deps.replicas.awake()) {
      const { transactions } = replica.state.dedupTable
      if (replica.isUsable && !transactions.isEmpty) tables.push(transactions)
    }
    for (const transactions of tables)
      for (const record of transactions.records())
        this.#note(`${idOf(record.transaction)} record`, seen, () => this.#end(record))
    for (const transactions of tables)
      for (const intent of transactions.intents()) {
        // One that has committed waits for others, which are looked at themselves.
        if (intent.version > 0 || transactions.recordOf(intent.transaction) !== undefined) continue
        this.#note(`${idOf(intent.transaction)} ${intent.mutation.key}`, seen, () => this.#settle(intent))
      }
    this.#seenAtMs = seen
  }

  #note(name: string, seen: Map<string, number>, act: () => Promise<void>): void {
    const { clock, logger } = this.#deps
    const nowMs = clock.now()
    const sinceMs = this.#seenAtMs.get(name) ?? nowMs
    seen.set(name, sinceMs)
    if (nowMs - sinceMs < ABANDONED_MS || this.#busy.has(name) || this.#busy.size >= ROUND_MAX) return
    this.#busy.add(name)
    act()
      .catch((error) => logger.debug('transaction-not-ended', { name, error: String(error) }))
      .finally(() => this.#busy.delete(name))
  }

  async #end({ transaction, primaryKey, secondaryKeys, state, version: committed }: TransactionRecord): Promise<void> {
    const { router, clock, logger } = this.#deps
    const deadlineMs = clock.now() + CALL_MS
    const isDecided = state === 'committed' || state === 'aborted'
    const version = isDecided ? committed : await router.transactions.abort(transaction, primaryKey, deadlineMs)
    if (version === 'over') return
    await router.transactions.end({ transaction, primaryKey, secondaryKeys, version }, deadlineMs)
    logger.debug('transaction-ended', { transaction: idOf(transaction), version })
  }

  async #settle({ transaction, primaryKey, mutation }: Intent): Promise<void> {
    const { router, clock } = this.#deps
    const deadlineMs = clock.now() + CALL_MS
    const known = await router.transactions.abort(transaction, primaryKey, deadlineMs)
    const version = known === 'over' ? 0 : known
    await router.transactions.resolve(
      { transaction, primaryKey, secondaryKeys: [], version },
      [mutation.key],
      deadlineMs,
    )
  }
}
