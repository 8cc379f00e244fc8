import type { ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { type Clock, CordilleraError } from '@cordillera/base'
import { SLOW_CLIENT_MS, SMALL_BYTES, WAITING_SCANS_MAX } from '../limits.js'

/**
 * The memory budget that all HTTP connections share. It covers bodies, scan pages, unsent answers
 * and pipelined requests. The share of a connection is released when the connection closes.
 */
export class MemoryBudget {
  readonly #clock: Clock
  readonly bytesMax: number
  readonly #bySocket = new Map<Socket, Holding>()
  readonly #waiting = new Set<() => boolean>()
  #bytes = 0
  #sweptAtMs = Number.NEGATIVE_INFINITY

  constructor(clock: Clock, bytesMax: number) {
    this.#clock = clock
    this.bytesMax = bytesMax
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Grows or shrinks an item. Returns false and changes nothing if there is no room. */
  tryResize(socket: Socket, from: number, to: number): boolean {
    const more = counted(to) - counted(from)
    if (more > 0 && !this.#hasRoom(more)) return false
    if (more !== 0 && this.#charge(socket, more)) this.#add(more)
    return true
  }

  /** Counts the body of an answer until it is sent. Returns false if there is no room for it. */
  tryHoldAnswer(res: ServerResponse, bytes: number): boolean {
    if (bytes <= SMALL_BYTES) return true
    const { socket } = res.req
    if (!this.tryResize(socket, 0, bytes)) return false
    res.once('close', () => this.tryResize(socket, bytes, 0))
    return true
  }

  /** For work that continues even if its client disconnects. Call {@link release} at the end. */
  tryReserve(bytes: number): boolean {
    if (!this.#hasRoom(counted(bytes))) return false
    this.#bytes += counted(bytes)
    return true
  }

  /** Like {@link tryReserve}, but queues for room. Rejects with OVERLOADED at the deadline. */
  async reserve(bytes: number, deadlineMs: number): Promise<void> {
    if (this.#waiting.size === 0 && this.tryReserve(bytes)) return
    if (this.#waiting.size >= WAITING_SCANS_MAX) throw overloaded()
    await new Promise<void>((resolve, reject) => {
      const timer = this.#clock.after(deadlineMs - this.#clock.now(), () => {
        this.#waiting.delete(tryAgain)
        reject(overloaded())
      })
      const tryAgain = (): boolean => {
        if (!this.tryReserve(bytes)) return false
        this.#waiting.delete(tryAgain)
        timer.cancel()
        resolve()
        return true
      }
      this.#waiting.add(tryAgain)
    })
  }

  /** With `res`, `answerBytes` of the reservation are kept until the answer is sent. */
  release(reserved: number, res?: ServerResponse, answerBytes = 0): void {
    const kept = counted(Math.min(answerBytes, reserved))
    const socket = res?.req.socket
    if (kept === 0 || socket === undefined || !this.#charge(socket, kept)) {
      this.#add(-counted(reserved))
    } else {
      res?.once('close', () => this.tryResize(socket, kept, 0))
      this.#add(kept - counted(reserved))
    }
  }

  /** Returns false if the connection is closed and its share was released. */
  #charge(socket: Socket, more: number): boolean {
    let holding = this.#bySocket.get(socket)
    if (holding === undefined) {
      if (socket.destroyed || more < 0) return false
      holding = { bytes: 0, sinceMs: 0 }
      this.#bySocket.set(socket, holding)
      socket.once('close', () => this.#forget(socket))
    }
    if (holding.bytes === 0) holding.sinceMs = this.#clock.now()
    holding.bytes += more
    return true
  }

  #forget(socket: Socket): void {
    const bytes = this.#bySocket.get(socket)?.bytes ?? 0
    this.#bySocket.delete(socket)
    this.#add(-bytes)
  }

  #hasRoom(more: number): boolean {
    if (more === 0 || this.#bytes + more <= this.bytesMax) return true
    this.#disconnectSlowClients()
    return false
  }

  #disconnectSlowClients(): void {
    const nowMs = this.#clock.now()
    if (nowMs - this.#sweptAtMs < SWEEP_MS) return
    this.#sweptAtMs = nowMs
    for (const [socket, { bytes, sinceMs }] of this.#bySocket) {
      if (bytes > 0 && nowMs - sinceMs >= SLOW_CLIENT_MS) socket.destroy()
    }
  }

  #add(bytes: number): void {
    this.#bytes += bytes
    if (bytes >= 0) return
    for (const tryAgain of this.#waiting) if (!tryAgain()) return
  }
}

interface Holding {
  bytes: number
  sinceMs: number
}

const SWEEP_MS = 1_000

export function overloaded(): CordilleraError {
  return new CordilleraError('OVERLOADED', {
    detail: 'this node has no memory left for more requests; try again later, or ask another node',
  })
}

function counted(bytes: number): number {
  return bytes <= SMALL_BYTES ? 0 : bytes
}
