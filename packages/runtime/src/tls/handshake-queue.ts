import type { Clock } from '@cordillera/base'

/** Bounds the memory and CPU time that clients can take before they have proved anything. */
const RUNNING_MAX = 256
/** It takes sixteen addresses to reach `RUNNING_MAX`. */
const RUNNING_PER_ADDRESS_MAX = 16
/** A handshake takes milliseconds of CPU time, so more in one turn would stall a small node. */
const STARTS_PER_TURN_MAX = 16
/** The longest that a steady stream of new connections can keep all handshakes waiting. */
const ACCEPTING_MS_MAX = 200

type Start = () => void

interface AddressHandshakes {
  readonly running: Set<Start>
  /** The newest comes last. */
  readonly waiting: Start[]
}

/**
 * Limits the TLS handshakes of a port, so that one machine cannot lock out the others. Further
 * connections wait, because a pool may open hundreds at once.
 *
 * The newest connection goes first, because in an overload the oldest is about to be given up.
 * Node.js accepts one connection per turn, so the newest is known only after a turn without any.
 */
export class HandshakeQueue {
  readonly #clock: Clock
  readonly #connectionsMax: number
  readonly #byAddress = new Map<string, AddressHandshakes>()
  /** The last is served next. A new address is added there, and a served one moves to the start. */
  readonly #order: AddressHandshakes[] = []
  #running = 0
  #size = 0
  #hasAccepted = false
  /** Set while `#onTurn` is due. */
  #dueSinceMs: number | undefined

  /** The queue takes at most half of `connectionsMax`, and one address at most a quarter. */
  constructor(clock: Clock, connectionsMax: number) {
    this.#clock = clock
    this.#connectionsMax = connectionsMax
  }

  /** Calls `start` in a later turn. Returns false if there is no room. */
  tryAdd(address: string, start: Start): boolean {
    const own: AddressHandshakes = this.#byAddress.get(address) ?? { running: new Set(), waiting: [] }
    const ownSize = own.running.size + own.waiting.length
    if (this.#size >= this.#connectionsMax / 2 || ownSize >= this.#connectionsMax / 4) return false
    if (ownSize === 0) {
      this.#byAddress.set(address, own)
      this.#order.push(own)
    }
    own.waiting.push(start)
    this.#size++
    this.#hasAccepted = true
    this.#schedule()
    return true
  }

  /** Removes a running or waiting handshake. Idempotent. */
  remove(address: string, start: Start): void {
    const own = this.#byAddress.get(address)
    if (own === undefined) return
    if (own.running.delete(start)) this.#running--
    else if (!tryRemove(own.waiting, start)) return
    this.#size--
    if (own.running.size + own.waiting.length === 0) {
      this.#byAddress.delete(address)
      tryRemove(this.#order, own)
    }
    this.#schedule()
  }

  #schedule(): void {
    if (this.#dueSinceMs !== undefined || this.#size === this.#running) return
    this.#dueSinceMs = this.#clock.now()
    this.#clock.defer(this.#onTurn)
  }

  readonly #onTurn = (): void => {
    const keepsAccepting = this.#hasAccepted && this.#clock.now() - this.#dueSinceMs! < ACCEPTING_MS_MAX
    this.#hasAccepted = false
    if (keepsAccepting) this.#clock.defer(this.#onTurn)
    else {
      this.#dueSinceMs = undefined
      for (let i = 0; i < STARTS_PER_TURN_MAX; i++) if (!this.#tryStartNext()) return
      this.#schedule()
    }
  }

  #tryStartNext(): boolean {
    if (this.#running >= RUNNING_MAX) return false
    const own = this.#order.findLast(
      ({ running, waiting }) => waiting.length > 0 && running.size < RUNNING_PER_ADDRESS_MAX,
    )
    if (own === undefined) return false
    const start = own.waiting.pop()!
    own.running.add(start)
    this.#running++
    tryRemove(this.#order, own)
    this.#order.unshift(own)
    start()
    return true
  }
}

function tryRemove<T>(items: T[], item: T): boolean {
  const index = items.indexOf(item)
  if (index >= 0) items.splice(index, 1)
  return index >= 0
}
