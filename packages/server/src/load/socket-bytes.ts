import type { Socket } from 'node:net'
import { type CallMemory, SMALL_BYTES } from '@cordillera/base'
import type { ServerDeps } from '../server-deps.js'

/** Received bytes that belong to no call yet. The connection's user pays for more than a few. */
export class SocketBytes {
  readonly #deps: ServerDeps
  readonly #socket: Socket
  #memory: CallMemory | undefined

  constructor(deps: ServerDeps, socket: Socket) {
    this.#deps = deps
    this.#socket = socket
  }

  tryResize(bytes: number): boolean {
    if (bytes <= SMALL_BYTES) {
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
