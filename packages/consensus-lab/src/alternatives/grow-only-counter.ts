import { HEARTBEAT_TICKS, type Host, type Program } from '../world/host.js'

type Counts = readonly (readonly [node: number, count: number])[]
type CounterMessage = { readonly kind: 'counts'; readonly counts: Counts }

/**
 * A grow-only counter, the simplest CRDT. Each node raises only its own count. Merging takes the
 * maximum for each node, so the order, loss and repetition of messages do not matter.
 * Source: Shapiro et al., "A comprehensive study of Convergent and Commutative Replicated Data
 * Types" (2011), section 3.1.2.
 */
export class GrowOnlyCounter implements Program<CounterMessage> {
  readonly #host: Host<CounterMessage, number>
  readonly #counts = new Map<number, number>()
  #ticks = 0

  constructor(host: Host<CounterMessage, number>) {
    this.#host = host
    this.#counts.set(host.id, host.saved.at(-1) ?? 0)
  }

  get total(): number {
    return [...this.#counts.values()].reduce((sum, count) => sum + count)
  }

  /** It waits for the local disk, and for no other node. */
  increment(onOk: () => void): void {
    const host = this.#host
    const count = this.#counts.get(host.id)! + 1
    this.#counts.set(host.id, count)
    host.save(count)
    host.afterSync(onOk)
  }

  /** Peers see only durable counts. Otherwise a lost count could mask a later increment. */
  tick(): void {
    if (++this.#ticks % HEARTBEAT_TICKS !== 0) return
    const counts = [...this.#counts]
    this.#host.afterSync(() => this.#host.broadcast({ kind: 'counts', counts }))
  }

  receive(_from: number, { counts }: CounterMessage): void {
    for (const [node, count] of counts) this.#counts.set(node, Math.max(count, this.#counts.get(node) ?? 0))
  }
}
