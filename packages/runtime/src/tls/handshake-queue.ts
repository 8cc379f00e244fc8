/** Bounds the memory and CPU time that clients can take before they have proved anything. */
const RUNNING_MAX = 256
/** It takes sixteen addresses to occupy all turns. */
const RUNNING_PER_ADDRESS_MAX = 16

type Start = () => void

/**
 * Limits the TLS handshakes of a port, so that one machine cannot lock out the others. Further
 * connections wait for their turn, because a pool may open hundreds at once.
 */
export class HandshakeQueue {
  readonly #connectionsMax: number
  /** The address that was served longest ago comes first. */
  readonly #byAddress = new Map<string, { readonly running: Set<Start>; readonly waiting: Set<Start> }>()
  #running = 0
  #size = 0

  /** The queue takes at most half of `connectionsMax`, and one address at most a quarter. */
  constructor(connectionsMax: number) {
    this.#connectionsMax = connectionsMax
  }

  /** Calls `start` now or later. Returns false if there is no room. */
  tryAdd(address: string, start: Start): boolean {
    const own = this.#byAddress.get(address) ?? { running: new Set(), waiting: new Set() }
    const ownSize = own.running.size + own.waiting.size
    if (this.#size >= this.#connectionsMax / 2 || ownSize >= this.#connectionsMax / 4) return false
    this.#byAddress.set(address, own)
    own.waiting.add(start)
    this.#size++
    this.#startNext()
    return true
  }

  /** Removes a running or waiting handshake. Idempotent. */
  remove(address: string, start: Start): void {
    const own = this.#byAddress.get(address)
    if (own === undefined) return
    if (own.running.delete(start)) this.#running--
    else if (!own.waiting.delete(start)) return
    this.#size--
    if (own.running.size + own.waiting.size === 0) this.#byAddress.delete(address)
    this.#startNext()
  }

  #startNext(): void {
    if (this.#running >= RUNNING_MAX) return
    for (const [address, own] of this.#byAddress) {
      const [start] = own.waiting
      if (start === undefined || own.running.size >= RUNNING_PER_ADDRESS_MAX) continue
      own.waiting.delete(start)
      own.running.add(start)
      this.#running++
      this.#byAddress.delete(address)
      this.#byAddress.set(address, own)
      start()
      return
    }
  }
}
