import type { Socket } from 'node:net'
import { type Clock, CordilleraError } from '@cordillera/base'
import { closeWithProblem } from '../messages/problem.js'

/**
 * How long the kernel's queue of new connections is watched. It counts as starved if it is never
 * empty in this time, and the node still accepts fewer than `ACCEPTED_MIN` connections.
 */
const WINDOW_MS = 500
/**
 * The fewest connections that a healthy node accepts in a window. With fewer, a turn takes over
 * 2 ms, and a full backlog needs over eight seconds to drain.
 */
const ACCEPTED_MIN = 250
/** Held requests are delayed by this much, so it stays far below their timeout. */
const HOLD_MS_MAX = 200

/**
 * Lets new connections into a busy node. Node.js accepts one per turn, and a busy node may have
 * only thirty turns a second. So while the kernel's queue is starved, new requests are held back
 * for a moment, which makes the turns short. The HTTP port and those of add-ons share one instance.
 */
export class AcceptStarvationGuard {
  readonly #clock: Clock
  /** Set while every turn accepts a connection. */
  #window: { readonly startMs: number; accepted: number } | undefined
  #hasAccepted = false
  #held: Set<{ resume(): void }> | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  onAccepted(): void {
    if (this.#window === undefined) {
      this.#window = { startMs: this.#clock.now(), accepted: 0 }
      this.#clock.defer(this.#onTurn)
    }
    this.#window.accepted++
    this.#hasAccepted = true
  }

  /** If this returns true, the caller pauses the socket. It is resumed from here. */
  tryHold(socket: { resume(): void }): boolean {
    return this.#held?.add(socket) !== undefined
  }

  readonly #onTurn = (): void => {
    const { startMs, accepted } = this.#window!
    const nowMs = this.#clock.now()
    const held = this.#held
    if (!this.#hasAccepted || (held !== undefined && nowMs - startMs >= HOLD_MS_MAX)) {
      this.#window = undefined
      this.#held = undefined
      for (const socket of held ?? []) socket.resume()
      return
    }
    if (nowMs - startMs >= WINDOW_MS) {
      this.#window = { startMs: nowMs, accepted: 0 }
      if (accepted < ACCEPTED_MIN) this.#held = new Set()
    }
    this.#hasAccepted = false
    this.#clock.defer(this.#onTurn)
  }
}

const CLIENT_LEFT = new CordilleraError('OVERLOADED', {
  detail: 'the client closed its side of the connection while the request waited; send it again',
})

/**
 * Resumes a socket whose next request was held, unless its client has closed it. TCP does not say
 * whether that client still reads, so it gets a refusal that is safe to retry.
 */
export function resumeUnlessLeft(socket: Socket & { readonly _readableState?: { readonly ended: boolean } }): void {
  // `readableEnded` stays false until the held request has been read.
  if (socket._readableState?.ended) closeWithProblem(socket, CLIENT_LEFT)
  else socket.resume()
}
