import { CordilleraError, hasCode, type MemoryReservation, type NodeId, outOfMemory } from '@cordillera/base'
import { grantedEnd, type Login } from '@cordillera/ranges'
import type { Infer } from '@cordillera/rpc'
import { bytesOf, type ChangePage, type ChangePageSource, NO_PROGRESS } from '../messages/change-page.js'
import type { ChunkedReplies } from '../messages/chunked-replies.js'
import { CALLER_EXPIRY_MS, LONG_POLL_MS, PAGE_BYTES, WATCH, WATCHES_PER_CLIENT_MAX } from '../messages/watch-rpcs.js'
import type { WatchContext } from '../watch-context.js'

type Request = Infer<typeof WATCH.request>
type Reply = Infer<typeof WATCH.reply>
type Read = Request['reads'][number]

/** Leaves room for the reads that `close()` and `sync()` abandon. */
const READS_MAX = 2 * WATCHES_PER_CLIENT_MAX
/** Beyond this, a client's further pages are dropped, and it has to read them again. */
const ENDED_BYTES_MAX = PAGE_BYTES

/** The objects of one read, besides its spans. */
const READ_BYTES = 1024

interface Session {
  readonly id: number
  calledAtMs: number
  /** Ends the long poll. */
  wake: (() => void) | undefined
  /** Reads whose results have not been sent. */
  reads: number
  readonly ended: { readonly read: Read; readonly result: ChangePage | CordilleraError }[]
  endedBytes: number
  /** Pays for the ended reads and their pages. A running read may outlast its session. */
  readonly memory: MemoryReservation
}

/**
 * Runs the reads of clients on the node's feed. Each client has one long poll for all its reads.
 * Grants are checked when a read starts, and again when its page leaves.
 */
export class ClientWatchServer {
  readonly #context: WatchContext
  readonly #feed: ChangePageSource
  readonly #replies: ChunkedReplies
  readonly #sessions = new Map<NodeId, Session>()

  constructor(context: WatchContext, feed: ChangePageSource, replies: ChunkedReplies) {
    this.#context = context
    this.#feed = feed
    this.#replies = replies
    context.rpc.handle(WATCH, (request, client, login) => this.#onCall(request, client, login))
  }

  get size(): number {
    return this.#sessions.size
  }

  onSecond(): void {
    for (const [client, session] of this.#sessions) {
      const waitedMs = this.#context.clock.now() - session.calledAtMs
      if (waitedMs >= LONG_POLL_MS) session.wake?.()
      // The client calls again only when it has the previous reply.
      if (session.wake === undefined && this.#context.links.isBackedUp?.(client)) session.calledAtMs += waitedMs
      else if (waitedMs >= CALLER_EXPIRY_MS) this.#forget(client)
    }
  }

  close(): void {
    for (const { memory } of this.#sessions.values()) memory.close()
  }

  async #onCall({ session: id, reads }: Request, client: NodeId, login: Login | undefined): Promise<Reply> {
    const session = this.#sessionOf(client, id)
    session.calledAtMs = this.#context.clock.now()
    if (session.reads + reads.length > READS_MAX) throw new CordilleraError('OVERLOADED')
    const granted = reads.map((read) => withGrantedEnds(read, login))
    const bytes = granted.reduce((sum, read) => sum + costOf(read), 0)
    // Reads that filled the quota would leave no room for their pages.
    if (bytes > 0 && !session.memory.fits(bytes + pageBytesMax(session))) throw outOfMemory()
    session.reads += reads.length
    for (const read of granted) void this.#run(session, client, read, login)
    if (session.ended.length === 0) {
      await new Promise<void>((resolve) => {
        session.wake = () => {
          session.wake = undefined
          resolve()
        }
      })
    }
    return this.#takeReply(session, client, login)
  }

  #sessionOf(client: NodeId, id: number): Session {
    const known = this.#sessions.get(client)
    known?.wake?.()
    if (known?.id === id) return known
    this.#forget(client)
    const memory = this.#context.links.clientBudget.openWatch(client)
    const session = { memory, id, calledAtMs: 0, wake: undefined, reads: 0, ended: [], endedBytes: 0 }
    this.#sessions.set(client, session)
    return session
  }

  #forget(client: NodeId): void {
    this.#sessions.get(client)?.memory.close()
    this.#sessions.delete(client)
  }

  async #run(session: Session, client: NodeId, read: Read, login: Login | undefined): Promise<void> {
    const running = this.#context.links.clientBudget.openWatch(client)
    running.charge(costOf(read))
    let result: ChangePage | CordilleraError
    try {
      requireReadable(read, login)
      const { spans, values, since, wanted, renewals } = read
      result = await this.#feed.read({ spans, values, since, wanted, renewals, user: login?.user ?? client })
      if (session.endedBytes >= ENDED_BYTES_MAX && result.items.length > 0) result = NO_PROGRESS
      const bytes = result.items.reduce((sum, { events }) => sum + bytesOf(events), 0)
      if (session.memory.tryHold(Math.min(bytes, pageBytesMax(session)))) session.endedBytes += bytes
      else result = NO_PROGRESS
    } catch (error) {
      if (!(error instanceof CordilleraError)) this.#context.logger.error('watch-failed', { error: String(error) })
      result = error instanceof CordilleraError ? error : new CordilleraError('INTERNAL')
    }
    session.memory.charge(running.bytes)
    running.close()
    session.ended.push({ read, result })
    session.wake?.()
  }

  #takeReply(session: Session, client: NodeId, login: Login | undefined): Reply {
    const ended = session.ended
      .splice(0)
      .map(({ read, result }) => ({ read, result: refusalOf(read, login) ?? result }))
    session.reads -= ended.length
    session.endedBytes = 0
    session.memory.release()
    const lists = ended.map(({ result }) =>
      result instanceof Error ? [] : result.items.flatMap(({ events }) => events),
    )
    const results = ended.map(({ read: { id }, result }) => {
      if (!(result instanceof Error)) return { id, through: result.through, heldBy: result.heldBy }
      // Failing the whole call sends the client to another node.
      if (result.code === 'CLOSED') throw result
      return { id, through: 0, error: { code: result.code, detail: result.message } }
    })
    try {
      return { results, payload: this.#replies.pack(lists, client) }
    } catch (cause) {
      // The results are lost. After OVERLOADED, the client would keep waiting for them.
      throw hasCode(cause, 'OVERLOADED') ? new CordilleraError('UNAVAILABLE', { cause }) : cause
    }
  }
}

function costOf({ spans }: Read): number {
  return spans.reduce((sum, { start, end }) => sum + 128 + start.length + end.length, READ_BYTES)
}

/** The most that a page is charged. A version can exceed any quota, and must still arrive. */
function pageBytesMax({ memory }: Session): number {
  return Math.min(2 * PAGE_BYTES, Math.floor(memory.pool.bytesMax / 4))
}

function withGrantedEnds(read: Read, login: Login | undefined): Read {
  if (login === undefined) return read
  const spans = read.spans.map(({ start, end }) => ({ start, end: grantedEnd(login, { access: 'read', start, end })! }))
  return { ...read, spans }
}

function requireReadable({ spans }: Read, login: Login | undefined): void {
  for (const { start, end } of spans) login?.requireAccess('read', start, end)
}

/** If only the token has ended, the client renews it with its next call and reads again. */
function refusalOf(read: Read, login: Login | undefined): ChangePage | CordilleraError | undefined {
  try {
    requireReadable(read, login)
    return undefined
  } catch (error) {
    if (!(error instanceof CordilleraError)) throw error
    return hasCode(error, 'PERMISSION_DENIED') ? error : NO_PROGRESS
  }
}
