import type { Backend } from './backend.js'

interface PoolEntry {
  users: number
  readonly starting: Promise<Backend>
  started: Backend | undefined
  stopping: Promise<void> | undefined
}

export interface BackendHandle {
  readonly backend: Backend
  /** Call exactly once. */
  release(): Promise<void>
}

/** Reference-counted backends. The first user starts one, and the last user stops it. */
export class BackendPool {
  readonly #entries = new Map<string, PoolEntry>()

  has(name: string): boolean {
    return this.#entries.has(name)
  }

  async use(name: string, start: () => Promise<Backend>): Promise<BackendHandle> {
    const entry = await this.#findOrStart(name, start)
    try {
      entry.started = await entry.starting
      return { backend: entry.started, release: () => this.#release(name, entry) }
    } catch (error) {
      // Another caller may already have started a replacement.
      if (this.#entries.get(name) === entry) this.#entries.delete(name)
      throw error
    }
  }

  async #findOrStart(name: string, start: () => Promise<Backend>): Promise<PoolEntry> {
    let entry = this.#entries.get(name)
    // Users of a broken backend keep getting its error, but a new user gets a new backend.
    if (entry?.started !== undefined && isBroken(entry.started)) void this.#stop(name, entry)
    while (entry?.stopping !== undefined) {
      await entry.stopping.catch(() => {})
      entry = this.#entries.get(name)
    }
    if (entry === undefined) {
      entry = { users: 0, starting: start(), started: undefined, stopping: undefined }
      this.#entries.set(name, entry)
    }
    entry.users++
    return entry
  }

  async #release(name: string, entry: PoolEntry): Promise<void> {
    if (--entry.users === 0) await this.#stop(name, entry)
  }

  #stop(name: string, entry: PoolEntry): Promise<void> {
    // Set synchronously, so that the next user waits for the stop.
    entry.stopping ??= entry.starting.then((backend) => backend.stop()).finally(() => this.#entries.delete(name))
    return entry.stopping
  }
}

function isBroken(backend: Backend): boolean {
  return !backend.isReopening && (backend.failure() !== undefined || backend.isDirectoryGone?.() === true)
}
