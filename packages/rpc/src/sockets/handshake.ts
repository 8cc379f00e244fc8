import type { Buffer } from 'node:buffer'
import type { Clock, Timer } from '@cordillera/base'
import {
  decodeConfirm,
  decodeHello,
  encodeConfirm,
  encodeHello,
  encodeRefusal,
  HANDSHAKE_BYTES_MAX,
  type HandshakeRefusal,
  type Hello,
  tryDecodeRefusal,
} from './hello.js'
import type { MessageSocket } from './message-socket.js'

export type HandshakeFailure =
  | {
      readonly kind: 'refused-by-peer' | 'refused-by-us'
      readonly refusal: HandshakeRefusal
      readonly peer?: Hello | undefined
    }
  | { readonly kind: 'garbage'; readonly detail: string }
  | { readonly kind: 'lost' | 'timeout'; readonly hasConfirmed: boolean }

interface HandshakeHost {
  readonly clock: Clock
  readonly handshakeMs: number
  /** `peer` is undefined for the dialler, which speaks first. */
  ownHello(peer: Hello | undefined): Hello
  /** Checks the identity that the peer claims. */
  decideHello(peer: Hello): HandshakeRefusal | undefined
  /** The final check: each side makes it just before it confirms. */
  decideAdmission(peer: Hello): HandshakeRefusal | undefined
  /** Takes over the socket, and must call `listen` on it before returning. */
  onEstablished(peer: Hello): void
  /** Called at most once, and never after `onEstablished` or {@link Handshake.cancel}. */
  onFailed(failure: HandshakeFailure): void
}

/**
 * One side of a handshake. Both sides send a hello. Then the dialler confirms, and the acceptor
 * confirms in turn. The second round trip settles simultaneous dials.
 */
export class Handshake {
  readonly #side: 'dialler' | 'acceptor'
  readonly #socket: MessageSocket
  readonly #host: HandshakeHost
  readonly #timer: Timer
  #state: 'hello' | 'confirm' | 'done' = 'hello'
  #peer: Hello | undefined

  constructor(side: 'dialler' | 'acceptor', socket: MessageSocket, host: HandshakeHost) {
    this.#side = side
    this.#socket = socket
    this.#host = host
    this.#timer = host.clock.after(host.handshakeMs, () => {
      socket.terminate()
      this.#fail({ kind: 'timeout', hasConfirmed: this.hasConfirmed })
    })
    socket.listen({
      onMessage: (message) => this.#onMessage(message),
      onClose: () => this.#fail({ kind: 'lost', hasConfirmed: this.hasConfirmed }),
    })
    if (side === 'dialler') this.#sendHello()
  }

  /** Once the dialler has confirmed, the acceptor may consider the connection established. */
  get hasConfirmed(): boolean {
    return this.#side === 'dialler' && this.#state === 'confirm'
  }

  get peer(): Hello | undefined {
    return this.#peer
  }

  cancel(): void {
    if (this.#state === 'done') return
    this.#end()
    this.#socket.terminate()
  }

  #refuse(refusal: HandshakeRefusal): void {
    if (this.#state === 'done') return
    this.#socket.send(encodeRefusal(refusal))
    this.#socket.close()
    this.#fail({ kind: 'refused-by-us', refusal, peer: this.#peer })
  }

  #onMessage(message: Buffer): void {
    try {
      if (message.length > HANDSHAKE_BYTES_MAX) throw new Error('handshake message is too large')
      const refusal = tryDecodeRefusal(message)
      if (refusal !== undefined) this.#onRefusal(refusal)
      else if (this.#state === 'hello') this.#onHello(message)
      else this.#onConfirm(message)
    } catch (error) {
      this.#socket.terminate()
      this.#fail({ kind: 'garbage', detail: error instanceof Error ? error.message : String(error) })
    }
  }

  #onRefusal(refusal: HandshakeRefusal): void {
    this.#socket.close()
    this.#fail({ kind: 'refused-by-peer', refusal, peer: this.#peer })
  }

  #onHello(message: Buffer): void {
    const hello = decodeHello(message)
    this.#peer = hello
    const refusal = this.#host.decideHello(hello)
    if (refusal !== undefined) this.#refuse(refusal)
    else if (this.#side === 'acceptor') this.#sendHello()
    else this.#confirmOrRefuse()
    if (this.#state === 'hello') this.#state = 'confirm'
  }

  #onConfirm(message: Buffer): void {
    decodeConfirm(message)
    if (this.#side === 'acceptor') this.#confirmOrRefuse()
    if (this.#state === 'done') return
    this.#end()
    this.#host.onEstablished(this.#peer!)
  }

  #confirmOrRefuse(): void {
    const refusal = this.#host.decideAdmission(this.#peer!)
    if (refusal === undefined) this.#socket.send(encodeConfirm())
    else this.#refuse(refusal)
  }

  #sendHello(): void {
    this.#socket.send(encodeHello(this.#host.ownHello(this.#peer)))
  }

  #fail(failure: HandshakeFailure): void {
    if (this.#state === 'done') return
    this.#end()
    this.#host.onFailed(failure)
  }

  #end(): void {
    this.#state = 'done'
    this.#timer.cancel()
    this.#socket.listen(undefined)
  }
}
