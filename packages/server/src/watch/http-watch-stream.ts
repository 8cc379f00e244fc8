import type { ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { CordilleraError, isTransient, type Timer, type Version } from '@cordillera/base'
import type { WatchItem, WatchPlan } from '@cordillera/router'
import { RETRY_AFTER_MS } from '../limits.js'
import { clientError, problemOf, sendProblem } from '../messages/problem.js'
import { NO_STORE } from '../messages/response.js'
import type { ServedWatch } from '../served-node.js'
import type { ServerDeps } from '../server-deps.js'
import type { StreamFormat } from '../services/watch-item-encoder.js'
import type { OpenStream } from '../services/watch-stream-registry.js'

export const JSON_LINES = 'application/x-ndjson'
export const EVENT_STREAM = 'text/event-stream'
/**
 * The time that a reader gets for the rest of a stopped stream. One that does not read must not
 * delay a shutdown.
 */
const STOP_GRACE_MS = 500

/**
 * Sends one watch to one client. It asks for items only when the socket has room.
 *
 * A watch has no last item, so a stream always ends with an error. Before the head is sent, that is
 * an ordinary error response. Afterwards it is a last item, with the version to resume from.
 */
export class HttpWatchStream implements OpenStream {
  readonly socket: Socket
  readonly user: string | undefined
  readonly #deps: ServerDeps
  readonly #res: ServerResponse
  readonly #format: StreamFormat
  #watch: ServedWatch | undefined
  /**
   * Where the client can resume, once it has read everything that was written. Undefined while the
   * existing entries are listed, because the client then has to start again.
   */
  #resumeVersion: Version | undefined
  #whyStopped = 'the node is stopping; resume the watch on another node'
  #stopTimer: Timer | undefined
  /** Wakes `#send` when the socket has room again, or has closed. */
  #onWritable = (): void => {}

  constructor(deps: ServerDeps, res: ServerResponse, format: StreamFormat) {
    this.#deps = deps
    this.#res = res
    this.socket = res.req.socket
    this.user = deps.logins?.userOf(this.socket)
    this.#format = format
  }

  /** Resolves when the stream has ended. Errors go to the client, so it never rejects. */
  async run(plan: WatchPlan): Promise<void> {
    if (this.socket.destroyed) return
    this.#resumeVersion = plan.since
    try {
      const watch = this.#open(plan)
      const version = await watch.started
      this.#sendHead()
      if (this.#res.req.method === 'HEAD') {
        this.#res.end()
        return
      }
      // A client that loses its connection before the first change needs a version to resume from.
      if (plan.since === undefined && !plan.initial) await this.#send([{ version, events: [] }])
      const sendNext = async (): Promise<boolean> => this.#send(await watch.next())
      let isListing = plan.since === undefined && plan.initial
      // Only an error ends this loop. Pages of existing entries wait for their turn.
      for (;;) {
        if (isListing) isListing = await this.#deps.streams.list(this, sendNext)
        else isListing = await sendNext()
      }
    } catch (error) {
      this.#end(clientError(error, this.#deps.logger))
    } finally {
      this.#deps.streams.remove(this)
      this.#watch?.close()
    }
  }

  /** Ends the stream with UNAVAILABLE. Closing the watch makes {@link run} send that error. */
  stop(detail = this.#whyStopped): void {
    this.#whyStopped = detail
    this.#watch?.close()
    this.#stopTimer ??= this.#deps.clock.after(STOP_GRACE_MS, () => this.socket.destroy())
  }

  #open(plan: WatchPlan): ServedWatch {
    const { requestGate, streams } = this.#deps
    const { socket } = this
    streams.add(this)
    const watch = requestGate.router(this.#res.req).watch(plan)
    this.#watch = watch
    const unsubscribe = requestGate.onClosing(() => this.stop())
    this.#res.shouldKeepAlive = false
    this.#res.on('drain', () => this.#onWritable())
    // The server allows half-open connections, so only a later write would notice a lost client.
    socket.once('end', () => socket.destroy())
    socket.once('close', () => {
      unsubscribe()
      this.#stopTimer?.cancel()
      watch.close()
      this.#onWritable()
    })
    return watch
  }

  #sendHead(): void {
    const type = this.#format.isEventStream ? EVENT_STREAM : JSON_LINES
    // Proxies must pass each item on at once.
    this.#res.writeHead(200, {
      'Content-Type': type,
      'X-Content-Type-Options': 'nosniff',
      'Cache-Control': `${NO_STORE}, no-transform`,
      'X-Accel-Buffering': 'no',
    })
    this.#res.flushHeaders()
  }

  /** Resolves to true if more of the existing entries follow. A closed watch has no `items`. */
  async #send(items: readonly WatchItem[] | undefined): Promise<boolean> {
    if (items === undefined) throw new CordilleraError('CLOSED')
    const { streams } = this.#deps
    try {
      streams.hold(this, items)
      for (const chunk of streams.encoder.chunksOf(items, this.#format)) {
        await streams.turn()
        if (this.socket.destroyed) throw new CordilleraError('CLOSED')
        const hasRoom = this.#res.write(chunk)
        if (hasRoom) continue
        await new Promise<void>((resolve) => {
          this.#onWritable = resolve
        })
      }
    } finally {
      streams.release(this, items)
    }
    const last = items.at(-1)!
    this.#resumeVersion = last.more ? undefined : last.version
    return last.more === true
  }

  #end(cause: CordilleraError): void {
    if (this.socket.destroyed) return
    const { isEventStream, restartId } = this.#format
    const error = cause.code === 'CLOSED' ? new CordilleraError('UNAVAILABLE', { detail: this.#whyStopped }) : cause
    // An `EventSource` gives up for good after any status other than 200.
    if (!this.#res.headersSent && isEventStream && isTransient(error)) this.#sendHead()
    if (this.#res.headersSent) {
      const details = { version: this.#resumeVersion, heldBy: error.details?.heldBy }
      const json = JSON.stringify({ error: { ...problemOf(error), details } })
      // By the standard, a connection's first event erases the position unless it has an id.
      const id = this.#resumeVersion ?? restartId
      this.#res.end(isEventStream ? `event: end\nid: ${id}\nretry: ${RETRY_AFTER_MS}\ndata: ${json}\n\n` : `${json}\n`)
    } else {
      sendProblem(this.#res, problemOf(error))
    }
  }
}
