import { hasCode, type Key } from '@cordillera/base'
import type { Watch } from '@cordillera/router'
import type { WatchLog } from '../checkers/watch-checker.js'
import { Workload } from './workload.js'

/** Also the interval of progress reports, so that even a short watch gets several to check. */
export const POLL_MS = 200

/** A client that watches the keys from `start` to `end` under `prefix`. */
export interface Watcher {
  readonly prefix: Key
  readonly start: Key
  readonly end: Key
  log: WatchLog | undefined
}

/** A workload that records what its watches yield. */
export abstract class WatchingWorkload extends Workload {
  /** `resets` counts the watches that had to begin anew. */
  protected readonly watched = { events: 0, expired: 0, resumes: 0, resets: 0 }
  protected readonly logs: WatchLog[] = []

  /** Continues the watcher's log, and moves to another node when its own one stops. */
  protected async watch(watcher: Watcher, isDone: () => boolean): Promise<void> {
    const { prefix, start, end } = watcher
    while (!isDone()) {
      const machine = this.pickGateway()
      const node = machine?.node
      const since = watcher.log?.through || undefined
      const plan = { prefixes: [prefix], start, end, since, values: true, initial: true }
      // The final check must outlast the wait for a replica that never returns.
      const stallMs = this.isStopped ? undefined : 2_000
      const watch = node?.router.watch({ progressMs: POLL_MS, stallMs, ...plan })
      if (since !== undefined) this.watched.resumes++
      let isOpen = watch !== undefined
      if (watch !== undefined) {
        void this.#read(watcher, watch).then(() => {
          isOpen = false
        })
      }
      do await this.sleep(POLL_MS)
      while (isOpen && machine!.runs(node!) && !isDone())
      watch?.close()
    }
  }

  async #read(watcher: Watcher, watch: Watch): Promise<void> {
    try {
      for (let items = await watch.next(); items !== undefined; items = await watch.next()) {
        for (const item of items) {
          if (item.reset) this.#beginLog(watcher)
          watcher.log!.items.push(item)
          if (!item.more) watcher.log!.through = item.version
          this.watched.events += item.events.length
          this.watched.expired += item.events.filter(({ type }) => type === 'expire').length
        }
      }
    } catch (error) {
      if (!hasCode(error, 'CLOSED') && !hasCode(error, 'UNAVAILABLE')) this.violations.push(`a watch failed: ${error}`)
    }
  }

  #beginLog(watcher: Watcher): void {
    const { prefix, start, end } = watcher
    if (watcher.log !== undefined) this.watched.resets++
    watcher.log = { start: prefix + start, end: prefix + end, items: [], through: 0 }
    this.logs.push(watcher.log)
  }
}
