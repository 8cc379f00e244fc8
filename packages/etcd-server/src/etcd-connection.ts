import type { Buffer } from 'node:buffer'
import type { Socket } from 'node:net'
import { type Clock, StallTimer, WRITE_BYTES_MAX } from '@cordillera/base'
import { EtcdError, Status } from '@cordillera/etcd'

/** The calls of a connection share this. HTTP/2 writes only once per turn of the event loop. */
const WRITING_BYTES_MAX = 4 * WRITE_BYTES_MAX
/** The default frame size of HTTP/2. A smaller part would only make more frames. */
const FRAME_BYTES = 16 * 1024

interface OpenCall {
  readonly route: { readonly isStream: boolean }
  end(failure: unknown): void
}

/**
 * The calls of one connection, and the rule for slow clients. Progress counts for the whole
 * connection, because a call may wait long for its turn among thousands on a slow link.
 */
export class EtcdConnection {
  readonly calls = new Set<OpenCall>()
  readonly receiving: StalledClientDetector<OpenCall>
  readonly sending: StalledClientDetector<ResponseWriter>
  /** The call that is not charged while it is small. */
  exempt: OpenCall | undefined

  constructor(socket: Socket, clock: Clock, stalledMs: number) {
    this.receiving = new StalledClientDetector(clock, stalledMs, (call) =>
      call.end(new EtcdError(Status.DEADLINE_EXCEEDED, 'cordillera: the request did not arrive in time')),
    )
    // Bytes that wait in the socket are freed only with the connection.
    this.sending = new StalledClientDetector(clock, stalledMs, () => socket.destroy())
  }
}

/** Fails everything that waits for the client in one direction, once the client has stalled. */
class StalledClientDetector<Waiter> {
  readonly waiters = new Set<Waiter>()
  readonly timer: StallTimer

  constructor(clock: Clock, stalledMs: number, onStalled: (waiter: Waiter) => void) {
    this.timer = new StallTimer(clock, () => this.waiters.forEach(onStalled), stalledMs)
  }

  set(waiter: Waiter, isWaiting: boolean): void {
    if (isWaiting) this.waiters.add(waiter)
    else this.waiters.delete(waiter)
    if (this.waiters.size > 0) this.timer.start()
    else this.timer.stop()
  }
}

export interface ResponseOutput {
  /** If the client has left, `onWritten` gets an error or is never called. */
  write(chunk: Buffer, onWritten: (error?: Error | null) => void): void
  /** Ends the response after the chunks that were written. */
  finish(error: EtcdError | undefined): void
}

/**
 * Writes the response of one call in chunks, so that a slow reader shows its progress. It knows
 * nothing of messages. So a caller can send one in parts, each after the `onSent` of the last.
 */
export class ResponseWriter {
  readonly #output: ResponseOutput
  readonly #stallDetector: StalledClientDetector<ResponseWriter>
  readonly #queue: { rest: Buffer; readonly onSent: () => void }[] = []
  #writingBytes = 0
  #state: 'open' | 'ending' | 'ended' | 'closed' = 'open'
  #error: EtcdError | undefined

  constructor(output: ResponseOutput, { sending }: EtcdConnection) {
    this.#output = output
    this.#stallDetector = sending
  }

  send(bytes: Buffer, onSent: () => void): void {
    this.#queue.push({ rest: bytes, onSent })
    this.#write()
  }

  /** Finishes after all bytes. The client must keep reading until {@link close}. */
  end(error: EtcdError | undefined): void {
    this.#state = 'ending'
    this.#error = error
    this.#write()
  }

  close(): void {
    this.#state = 'closed'
    this.#stallDetector.set(this, false)
  }

  #write(): void {
    if (this.#state === 'closed') return
    const stallDetector = this.#stallDetector
    stallDetector.set(this, this.#state !== 'open' || this.#queue.length + this.#writingBytes > 0)
    const bytesMax = Math.max(FRAME_BYTES, Math.floor(WRITING_BYTES_MAX / stallDetector.waiters.size))
    while (this.#queue.length > 0 && this.#writingBytes < bytesMax) {
      const first = this.#queue[0]!
      const chunk = first.rest.subarray(0, bytesMax - this.#writingBytes)
      const isLast = chunk.length === first.rest.length
      if (isLast) this.#queue.shift()
      else first.rest = first.rest.subarray(chunk.length)
      this.#writingBytes += chunk.length
      this.#output.write(chunk, (error) => {
        // Each further write would fail too, so quickly that `close` would never get its turn.
        if (error || this.#state === 'closed') return
        this.#writingBytes -= chunk.length
        stallDetector.timer.onProgress()
        if (isLast) first.onSent()
        this.#write()
      })
    }
    if (this.#state !== 'ending' || this.#queue.length > 0) return
    this.#state = 'ended'
    this.#output.finish(this.#error)
  }
}
