import {
  type Clock,
  CordilleraError,
  Deferred,
  type ErrorCode,
  errorKinds,
  hasCode,
  type NodeId,
  type Timer,
} from '@cordillera/base'
import type { RpcEndpoint } from '@cordillera/rpc'
import { type ChangePage, type ChangePageSource, itemsOf, OUTAGE, type PageRequest } from '../messages/change-page.js'
import { unpack } from '../messages/chunked-replies.js'
import { BACKED_UP_MS_MAX, CALLER_EXPIRY_MS, READS_PER_CALL_MAX, WATCH } from '../messages/watch-rpcs.js'

interface RemoteChangeFeedDeps {
  readonly rpc: RpcEndpoint
  readonly clock: Clock
  /** The connected nodes. */
  nodes(): readonly NodeId[]
  /** See `PeerLinks.isBackedUp`. */
  isBackedUp?(node: NodeId): boolean
}

/**
 * Keeps a client from spinning on nodes that refuse it, and adds little to the delay of its events.
 */
const REFUSED_PAUSE_MS = 100
/** One long poll is open, and the next one replaces it. */
const CALLS_MAX = 2
/**
 * A node that reports an outage for this long may itself be cut off. An election would have ended
 * sooner.
 */
const OUTAGE_MS_MAX = 5_000

type UnsentRead = PageRequest & { readonly id: number }

interface Session {
  readonly id: number
  readonly node: NodeId
  calls: number
  /** Set for a moment after the node had no room for more reads. */
  isFull: boolean
  outageSinceMs: number | undefined
}

/**
 * A client's view of the feed of one node. Reads for which the node has no room wait their turn.
 * After any other trouble it ends all reads without progress, and the watches repeat them at the
 * next node.
 */
export class RemoteChangeFeed implements ChangePageSource {
  readonly #deps: RemoteChangeFeedDeps
  /** Oldest first. */
  readonly #reads = new Map<number, { readonly page: Deferred<ChangePage>; readonly sinceMs: number }>()
  #unsent: UnsentRead[] = []
  #backedUpAtMs = Number.NEGATIVE_INFINITY
  #lastRead = 0
  #lastSession = 0
  #session: Session | undefined
  #isSendDue = false
  #isClosed = false
  #retry: Timer | undefined

  constructor(deps: RemoteChangeFeedDeps) {
    this.#deps = deps
  }

  read({ user: _, ...request }: PageRequest): Promise<ChangePage> {
    if (this.#isClosed) return Promise.reject(new CordilleraError('CLOSED'))
    const id = ++this.#lastRead
    const page = new Deferred<ChangePage>()
    this.#reads.set(id, { page, sinceMs: this.#deps.clock.now() })
    this.#unsent.push({ id, ...request })
    this.#sendSoon()
    return page.promise
  }

  close(): void {
    this.#isClosed = true
    this.#retry?.cancel()
    this.#session = undefined
    this.#endReads()
  }

  #sendSoon(): void {
    if (this.#isSendDue) return
    this.#isSendDue = true
    this.#deps.clock.defer(() => {
      this.#isSendDue = false
      if (this.#reads.size > 0 && this.#retry === undefined) this.#send()
    })
  }

  #send(): void {
    this.#session ??= this.#tryNewSession()
    const session = this.#session
    if (session === undefined || this.#isStuck(session)) {
      this.#moveOn()
      return
    }
    while (session.calls < (this.#unsent.length > 0 && !session.isFull ? CALLS_MAX : 1)) {
      session.calls++
      this.#call(session).catch((error) => {
        if (this.#session !== session) return
        const isFinal = hasCode(error, 'UNAUTHENTICATED') || hasCode(error, 'BAD_REQUEST')
        if (isFinal) for (const { page } of this.#reads.values()) page.reject(error)
        this.#moveOn()
      })
    }
  }

  /** Client ids are random, so they spread the clients over the nodes. */
  #tryNewSession(): Session | undefined {
    const nodes = this.#deps.nodes()
    const id = ++this.#lastSession
    const node = nodes[(this.#deps.rpc.self + id) % nodes.length]
    return node === undefined ? undefined : { id, node, calls: 0, isFull: false, outageSinceMs: undefined }
  }

  /** A node ends every read within seconds, unless the link is slow or it has forgotten the session. */
  #isStuck({ node, outageSinceMs }: Session): boolean {
    const nowMs = this.#deps.clock.now()
    const [oldest] = this.#reads.values()
    if (this.#deps.isBackedUp?.(node)) this.#backedUpAtMs = Math.min(nowMs, oldest!.sinceMs + BACKED_UP_MS_MAX)
    const waitedMs = nowMs - Math.max(oldest!.sinceMs, this.#backedUpAtMs)
    return waitedMs >= CALLER_EXPIRY_MS || nowMs - (outageSinceMs ?? nowMs) >= OUTAGE_MS_MAX
  }

  async #call(session: Session): Promise<void> {
    const { rpc, clock } = this.#deps
    const reads = this.#unsent.splice(0, session.isFull ? 0 : READS_PER_CALL_MAX)
    const reply = await rpc.call(session.node, WATCH, { session: session.id, reads }).catch((error) => {
      if (!hasCode(error, 'OVERLOADED') || reads.length === 0 || this.#session !== session) throw error
    })
    if (reply === undefined) return this.#putBack(session, reads)
    const { results, payload } = reply
    const lists = await unpack(rpc, session.node, payload)
    for (const [i, { id, through, heldBy, error }] of results.entries()) {
      const page = this.#reads.get(id)?.page
      if (error === undefined) page?.resolve({ items: itemsOf(lists[i]!), through, heldBy })
      else page?.reject(new CordilleraError(error.code in errorKinds ? (error.code as ErrorCode) : 'INTERNAL', error))
      this.#reads.delete(id)
      if (heldBy?.reason === 'unavailable') session.outageSinceMs ??= clock.now()
      else if (through > 0) session.outageSinceMs = undefined
    }
    session.calls--
    this.#sendSoon()
  }

  /** Calls without reads continue, because the results that they fetch free the memory. */
  #putBack(session: Session, reads: readonly UnsentRead[]): void {
    if (this.#session !== session) return
    this.#unsent.unshift(...reads)
    session.calls--
    this.#sendSoon()
    if (session.isFull) return
    session.isFull = true
    this.#deps.clock.after(REFUSED_PAUSE_MS, () => {
      session.isFull = false
      this.#sendSoon()
    })
  }

  #moveOn(): void {
    this.#session = undefined
    this.#retry = this.#deps.clock.after(REFUSED_PAUSE_MS, () => {
      this.#retry = undefined
      this.#endReads()
    })
  }

  #endReads(): void {
    for (const { page } of this.#reads.values()) page.resolve({ items: [], through: 0, heldBy: OUTAGE })
    this.#reads.clear()
    this.#unsent = []
  }
}
