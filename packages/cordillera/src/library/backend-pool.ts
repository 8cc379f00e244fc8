import type { EmbeddedNode } from './standalone-node.js'

/**
 * Nodes, or clients, that databases of this process share, by name: the first user starts one, the last to leave stops it, and who
 * comes while that is going on waits for a new one.
 */
interface SharedNode {
  users: number
  readonly starting: Promise<EmbeddedNode>
  stopping: Promise<void> | undefined
}

export interface UsedNode {
  readonly embedded: EmbeddedNode
  /** Once. */
  release(): Promise<void>
}

export class NodesInUse {
  readonly #nodes = new Map<string, SharedNode>()

  has(name: string): boolean {
    return this.#nodes.has(name)
  }

  /** Rejects as `start` does. */
  async use(name: string, start: () => Promise<EmbeddedNode>): Promise<UsedNode> {
    const shared = await this.#findOrStart(name, start)
    try {
      return { embedded: await shared.starting, release: () => this.#release(name, shared) }
    } catch (error) {
      // Whoever comes now may have begun another one already.
      if (this.#nodes.get(name) === shared) this.#nodes.delete(name)
      throw error
    }
  }

  async #findOrStart(name: string, start: () => Promise<EmbeddedNode>): Promise<SharedNode> {
    let shared = this.#nodes.get(name)
    while (shared?.stopping !== undefined) {
      await shared.stopping.catch(() => {})
      shared = this.#nodes.get(name)
    }
    if (shared === undefined) {
      shared = { users: 0, starting: start(), stopping: undefined }
      this.#nodes.set(name, shared)
    }
    shared.users++
    return shared
  }

  async #release(name: string, shared: SharedNode): Promise<void> {
    if (--shared.users > 0) return
    // Known in the same turn: who comes from now on waits for it.
    shared.stopping = shared.starting.then(({ stop }) => stop()).finally(() => this.#nodes.delete(name))
    await shared.stopping
  }
}
