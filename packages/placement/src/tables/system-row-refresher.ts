import { type Logger, type NodeId, Semaphore } from '@cordillera/base'
import { defineRpc, type RpcEndpoint } from '@cordillera/rpc'
import * as v from 'valibot'

export interface SystemRowRefresherDeps {
  readonly rpc: RpcEndpoint
  readonly logger: Logger
  nodes(): Iterable<NodeId>
}

interface Watcher {
  readonly reload: () => Promise<void>
  readonly turns: Semaphore
  pending: number
  secondsLeft: number
}

/** Bounds how long a node that missed a change uses the old row. Each poll is a read per node. */
const POLL_SECONDS = 10

const ROWS_CHANGED = defineRpc({ name: 'rows-changed', request: v.string(), reply: v.boolean() })

/**
 * Keeps each node's copy of some system rows fresh. The writer tells all nodes that it reaches.
 * The others catch up by polling: after their start, every ten seconds, and after a failure.
 */
export class SystemRowRefresher {
  readonly #deps: SystemRowRefresherDeps
  readonly #watchers = new Map<string, Watcher>()

  constructor(deps: SystemRowRefresherDeps) {
    this.#deps = deps
    deps.rpc.handle(ROWS_CHANGED, (topic) => this.#reload(topic))
  }

  /** `reload` reads the topic's rows. Its calls never overlap, so the copy never goes back. */
  watch(topic: string, reload: () => Promise<void>): void {
    this.#watchers.set(topic, { reload, turns: new Semaphore(1), pending: 0, secondsLeft: 0 })
  }

  /** Call this after a write. Resolves to the nodes that have not confirmed a reload. */
  async announce(topic: string): Promise<NodeId[]> {
    const nodes = [...this.#deps.nodes()]
    const confirmed = await Promise.all(nodes.map((node) => this.#deps.rpc.tryCall(node, ROWS_CHANGED, topic)))
    return nodes.filter((_, i) => !confirmed[i])
  }

  /** Reloads a watched topic now, unless a reload is already waiting for its turn. */
  refresh(topic: string): void {
    const watcher = this.#watchers.get(topic)
    if (watcher !== undefined && watcher.pending < 2) void this.#reload(topic)
  }

  onSecond(): void {
    for (const [topic, watcher] of this.#watchers) {
      if (watcher.pending === 0 && --watcher.secondsLeft <= 0) void this.#reload(topic)
    }
  }

  /** A running reload may have read before the write, so another one follows it. */
  async #reload(topic: string): Promise<boolean> {
    const watcher = this.#watchers.get(topic)
    if (watcher === undefined) return false
    watcher.pending++
    const reloaded = watcher.turns.run(watcher.reload).then(
      () => true,
      (error) => {
        this.#deps.logger.debug('rows-unread', { topic, error: String(error) })
        return false
      },
    )
    watcher.secondsLeft = (await reloaded) ? POLL_SECONDS : 0
    watcher.pending--
    return reloaded
  }
}
