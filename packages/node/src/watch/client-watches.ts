import { CordilleraError, type NodeId } from '@cordillera/base'
import type { Infer } from '@cordillera/rpc'
import { bytesOf, NO_PROGRESS, type Page, type PageSource } from './page.js'
import type { Parcels } from './parcels.js'
import { FORGOTTEN_MS, PAGE_BYTES, PARKED_MS, WATCH } from './watch-calls.js'
import type { WatchContext } from './watch-context.js'

type Request = Infer<typeof WATCH.request>
type Reply = Infer<typeof WATCH.reply>
type Read = Request['reads'][number]

const READS_MAX = 32_768
/** Beyond this, a client's further pages are dropped, and it has to read them again. */
const ENDED_BYTES_MAX = PAGE_BYTES

interface Session {
  readonly id: number
  calledAtMs: number
  /** Ends the parked call. */
  wake: (() => void) | undefined
  /** Reads whose results have not been sent. */
  reads: number
  readonly ended: { readonly read: Read; readonly result: Page | CordilleraError }[]
  endedBytes: number
}

/** Runs the reads of clients on the node's feed. Each client parks one call for all its reads. */
export class ClientWatches {
  readonly #context: WatchContext
  readonly #feed: PageSource
  readonly #parcels: Parcels
  readonly #sessions = new Map<NodeId, Session>()

  constructor(context: WatchContext, feed: PageSource, parcels: Parcels) {
    this.#context = context
    this.#feed = feed
    this.#parcels = parcels
    context.calls.handle(WATCH, (request, client) => this.#onCall(request, client))
  }

  get size(): number {
    return this.#sessions.size
  }

  onSecond(): void {
    for (const [client, session] of this.#sessions) {
      const waitedMs = this.#context.clock.now() - session.calledAtMs
      if (waitedMs >= PARKED_MS) session.wake?.()
      if (waitedMs >= FORGOTTEN_MS) this.#sessions.delete(client)
    }
  }

  async #onCall({ session: id, reads }: Request, client: NodeId): Promise<Reply> {
    const session = this.#sessionOf(client, id)
    session.calledAtMs = this.#context.clock.now()
    if (session.reads + reads.length > READS_MAX) throw new CordilleraError('OVERLOADED')
    session.reads += reads.length
    for (const read of reads) void this.#run(session, read)
    if (session.ended.length === 0) {
      await new Promise<void>((resolve) => {
        session.wake = resolve
      })
    }
    return this.#takeReply(session, client)
  }

  #sessionOf(client: NodeId, id: number): Session {
    const known = this.#sessions.get(client)
    known?.wake?.()
    if (known?.id === id) return known
    const session = { id, calledAtMs: 0, wake: undefined, reads: 0, ended: [], endedBytes: 0 }
    this.#sessions.set(client, session)
    return session
  }

  async #run(session: Session, read: Read): Promise<void> {
    let result: Page | CordilleraError
    try {
      result = await this.#feed.read(read)
      if (session.endedBytes >= ENDED_BYTES_MAX && result.items.length > 0) result = NO_PROGRESS
      for (const { events } of result.items) session.endedBytes += bytesOf(events)
    } catch (error) {
      if (!(error instanceof CordilleraError)) this.#context.logger.error('watch-failed', { error: String(error) })
      result = error instanceof CordilleraError ? error : new CordilleraError('INTERNAL')
    }
    session.ended.push({ read, result })
    session.wake?.()
  }

  #takeReply(session: Session, client: NodeId): Reply {
    const ended = session.ended.splice(0)
    session.reads -= ended.length
    session.endedBytes = 0
    const lists = ended.map(({ result }) =>
      result instanceof Error ? [] : result.items.flatMap(({ events }) => events),
    )
    const results = ended.map(({ read: { id }, result }) => {
      if (!(result instanceof Error)) return { id, through: result.through, heldBy: result.heldBy }
      // Failing the whole call sends the client to another node.
      if (result.code === 'CLOSED') throw result
      return { id, through: 0, error: { code: result.code, detail: result.message } }
    })
    return { results, parcel: this.#parcels.pack(lists, client) }
  }
}
