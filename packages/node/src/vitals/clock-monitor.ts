import type { NodeId } from '@cordillera/base'
import { defineCall } from '@cordillera/rpc'
import * as v from 'valibot'
import type { HealthContext } from '../health-context.js'

/** A smaller offset or jump is not worth reporting. */
export const CLOCK_OFF_MS = 500
const ASK_EVERY_SECONDS = 5
/** A reading can be wrong by half of its round trip, so slower ones are discarded. */
const ROUND_TRIP_MS_MAX = 400
const READING_AGE_MS_MAX = 15_000

const WALL_CLOCK = defineCall({ name: 'wall-clock', request: v.null(), reply: v.pipe(v.number(), v.finite()) })

interface Reading {
  readonly originMs: number
  readonly atMs: number
}

/**
 * Compares this node's wall clock with those of its peers, and notices jumps. The *origin* of a
 * wall clock is its reading minus this node's monotonic time. It only changes if that clock is set.
 */
export class ClockMonitor {
  lastJump: { readonly byMs: number; readonly atMs: number } | undefined
  readonly #deps: HealthContext
  readonly #readings = new Map<NodeId, Reading>()
  /** These include slow answers, and count by `upMs` so that they stay right through a pause. */
  readonly #roughReadings = new Map<NodeId, Reading>()
  #originMs: number
  #seconds = 0

  constructor(deps: HealthContext) {
    const { clock, calls } = deps
    this.#deps = deps
    this.#originMs = clock.wallMs() - clock.now()
    calls.handle(WALL_CLOCK, () => clock.wallMs())
  }

  /** How far this clock is ahead of the median. If there are two medians, the farther counts. */
  get offsetMs(): number {
    const nowMs = this.#deps.clock.now()
    const fresh = [...this.#readings.values()].filter(({ atMs }) => nowMs - atMs < READING_AGE_MS_MAX)
    const offsets = [0, ...fresh.map(({ originMs }) => this.#originMs - originMs)].sort((a, b) => a - b)
    const low = offsets[(offsets.length - 1) >> 1]!
    const high = offsets[offsets.length >> 1]!
    return Math.abs(low) > Math.abs(high) ? low : high
  }

  /**
   * The time on the other machine whose clock is furthest ahead, to within some seconds. A node that
   * is cut off keeps its last readings.
   */
  peerWallMs(): number | undefined {
    const { clock, calls, members } = this.#deps
    const own = members.machineOf(calls.self)
    const others = [...this.#roughReadings].flatMap(([node, reading]) =>
      members.machineOf(node) === own ? [] : reading,
    )
    const newestMs = Math.max(...others.map(({ atMs }) => atMs))
    const origins = others.flatMap(({ atMs, originMs }) => (newestMs - atMs < READING_AGE_MS_MAX ? originMs : []))
    return origins.length === 0 ? undefined : clock.upMs() + Math.max(...origins)
  }

  /** Asks at once, because a node that starts with a wrong clock may soon run the oracle. */
  onLinkUp(node: NodeId): void {
    void this.#ask(node)
  }

  onSecond(): void {
    const { clock, calls, nodes } = this.#deps
    const atMs = clock.now()
    const byMs = clock.wallMs() - atMs - this.#originMs
    this.#originMs += byMs
    if (Math.abs(byMs) >= CLOCK_OFF_MS) this.lastJump = { byMs, atMs }
    if (this.#seconds++ % ASK_EVERY_SECONDS !== 0) return
    for (const node of nodes()) if (node !== calls.self) void this.#ask(node)
  }

  async #ask(node: NodeId): Promise<void> {
    const { clock, calls } = this.#deps
    const [askedMs, askedUpMs] = [clock.now(), clock.upMs()]
    const wallMs = await calls.tryAsk(node, WALL_CLOCK, null)
    const [atMs, upMs] = [clock.now(), clock.upMs()]
    if (wallMs === undefined || upMs - askedUpMs > READING_AGE_MS_MAX) return
    this.#roughReadings.set(node, { originMs: wallMs - (askedUpMs + upMs) / 2, atMs: upMs })
    if (atMs - askedMs > ROUND_TRIP_MS_MAX) return
    this.#readings.set(node, { originMs: wallMs - (askedMs + atMs) / 2, atMs })
  }
}
