import type { Socket } from 'node:net'
import { type MemoryReservation, SMALL_CALL_BYTES } from '@cordillera/base'
import type { ServerDeps } from '../server-deps.js'

/** Charges the memory budget for received bytes that belong to no call yet. A few are free. */
export class SocketMemoryAccount {
  readonly #deps: ServerDeps
  readonly #socket: Socket
  #memory: MemoryReservation | undefined

  constructor(deps: ServerDeps, socket: Socket) {
    this.#deps = deps
    this.#socket = socket
  }

  tryResize(bytes: number): boolean {
    if (bytes <= SMALL_CALL_BYTES) {
      this.release()
      return true
    }
    this.#memory ??= this.#deps.memoryOf(this.#socket)
    return !this.#socket.destroyed && this.#memory.tryHold(bytes - this.#memory.bytes)
  }

  release(): void {
    this.#memory?.close()
    this.#memory = undefined
  }
}
