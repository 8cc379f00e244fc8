import { type Intent, idOf, type TransactionRecord, type TransactionTable } from '@cordillera/ranges'
import { InFlight } from './in-flight.js'
import type { NodeContext } from './node-context.js'

const ABANDONED_MS = 3_000
const IN_FLIGHT_MAX = 256
const TIMEOUT_MS = 5_000

/**
 * Finishes transactions whose coordinator has died. When a leader finds an old record or intent, it
 * aborts the transaction unless it is already decided, and resolves the intents.
 *
 * Age counts from when this leader first saw the record or intent. A wrong age is safe: it only
 * costs a slow coordinator a retry.
 */
export class AbandonedTransactions {
  readonly #deps: NodeContext
  #firstSeenAtMs = new Map<string, number>()
  readonly #busy = new InFlight<string>()

  constructor(deps: NodeContext) {
    this.#deps = deps
  }

  /** Handles records first, because one record frees all intents of its transaction. */
  onRound(): void {
    const seen = new Map<string, number>()
    const tables: TransactionTable[] = []
    for (const replica of this.#deps.replicas.awake()) {
      const { transactions } = replica.state.dedupTable
      if (replica.isUsable && !transactions.isEmpty) tables.push(transactions)
    }
    for (const transactions of tables)
      for (const record of transactions.records())
        this.#runIfAbandoned(`${idOf(record.transaction)} record`, seen, () => this.#end(record))
    for (const transactions of tables)
      for (const intent of transactions.intents()) {
        // A committed intent only waits for other intents, which get their own turn.
        if (intent.version > 0 || transactions.recordOf(intent.transaction) !== undefined) continue
        this.#runIfAbandoned(`${idOf(intent.transaction)} ${intent.mutation.key}`, seen, () =>
          this.#resolveIntent(intent),
        )
      }
    this.#firstSeenAtMs = seen
  }

  #runIfAbandoned(name: string, seen: Map<string, number>, act: () => Promise<void>): void {
    const { clock, logger } = this.#deps
    const nowMs = clock.now()
    const sinceMs = this.#firstSeenAtMs.get(name) ?? nowMs
    seen.set(name, sinceMs)
    if (nowMs - sinceMs < ABANDONED_MS || this.#busy.size >= IN_FLIGHT_MAX) return
    this.#busy.run(name, act).catch((error) => logger.debug('transaction-not-ended', { name, error: String(error) }))
  }

  async #end({ transaction, primaryKey, secondaryKeys, state, version: committed }: TransactionRecord): Promise<void> {
    const { router, clock, logger } = this.#deps
    const deadlineMs = clock.now() + TIMEOUT_MS
    const isDecided = state === 'committed' || state === 'aborted'
    const version = isDecided ? committed : await router.transactions.abort(transaction, primaryKey, deadlineMs)
    if (version === 'over') return
    await router.transactions.end({ transaction, primaryKey, secondaryKeys, version }, deadlineMs)
    logger.debug('transaction-ended', { transaction: idOf(transaction), version })
  }

  async #resolveIntent({ transaction, primaryKey, mutation }: Intent): Promise<void> {
    const { router, clock } = this.#deps
    const deadlineMs = clock.now() + TIMEOUT_MS
    const known = await router.transactions.abort(transaction, primaryKey, deadlineMs)
    const version = known === 'over' ? 0 : known
    const decision = { transaction, primaryKey, secondaryKeys: [], version }
    await router.transactions.resolve(decision, [mutation.key], deadlineMs)
  }
}
