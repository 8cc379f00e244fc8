import { everyTick, type NodeId, type Timer } from '@cordillera/base'
import type { Replicas } from '@cordillera/replicas'
import type { PeerLinks } from '@cordillera/rpc'
import { ClockWatch, type ClockWatchDeps } from './clock-watch.js'
import { LoopLateness } from './loop-lateness.js'
import { SpaceTrend } from './space-trend.js'

/** A range with this many elections in 15 minutes is unstable. */
export const UNSTABLE_ELECTIONS = 4
/** The node's other timers fire at the same moments, so this one adds no wake-ups. */
const TICK_MS = 100

export interface NodeVitalsDeps extends ClockWatchDeps {
  readonly links: Pick<PeerLinks, 'isUp' | 'isRelayed'>
  readonly replicas: Pick<Replicas, 'elections' | 'stores'>
}

/** A node's measurements of its own health, for metrics and `doctor`. They need no quorum. */
export class NodeVitals {
  /** From the placement driver's last heartbeat reply. These nodes may be switched off. */
  decommissioned: readonly NodeId[] = []
  readonly #deps: NodeVitalsDeps
  readonly #clocks: ClockWatch
  readonly #lateness = new LoopLateness()
  readonly #space = new SpaceTrend()

  constructor(deps: NodeVitalsDeps) {
    this.#deps = deps
    this.#clocks = new ClockWatch(deps)
  }

  start(): Timer {
    return everyTick(this.#deps.clock, TICK_MS, (lateMs) => this.#lateness.add(lateMs))
  }

  onSecond(): void {
    const { clock, replicas } = this.#deps
    this.#clocks.onSecond()
    this.#lateness.onSecond()
    this.#space.add(clock.now(), replicas.stores.freeBytes)
  }

  /** The number of members that this node cannot reach, or only through another node. */
  get linksDown(): number {
    return this.#unlinked().length
  }

  /** How far the wall clock is ahead of the cluster's median. Negative if it is behind. */
  get clockOffsetMs(): number {
    return this.#clocks.offsetMs
  }

  /** Timers were at least this late in half of the last ten seconds. */
  get loopLateMs(): number {
    return this.#lateness.typicalMs
  }

  /** Counts followers too, because a leader that keeps crashing remembers no elections. */
  get rangesUnstable(): number {
    return [...this.#deps.replicas.elections.recent().values()].filter(({ length }) => length >= UNSTABLE_ELECTIONS)
      .length
  }

  #unlinked(): NodeId[] {
    const { calls, links, nodes } = this.#deps
    const peers = nodes().filter((node) => node !== calls.self && !this.decommissioned.includes(node))
    return peers.filter((node) => !links.isUp(node) || links.isRelayed(node))
  }
}
