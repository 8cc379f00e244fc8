import type { NodeId } from '@cordillera/base'
import { TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { defineRpc } from '@cordillera/rpc'
import * as v from 'valibot'
import type { HealthContext } from '../health-context.js'
import { agreedTime } from './agreed-time.js'

/** A smaller offset or jump is not worth reporting. */
export const CLOCK_OFF_MS = 500
/** Each round asks every peer, and clocks drift far too slowly to need more. */
const POLL_EVERY_SECONDS = 5
/** A reading can be wrong by half of its round trip, so slower ones are discarded. */
const ROUND_TRIP_MS_MAX = 400
/** Three rounds, so that one lost or slow answer does not drop a peer from the median. */
const READING_AGE_MS_MAX = 15_000
/** The cluster's time runs at least at half speed, so it loses no more than this in a second. */
const LOST_MS_MAX = 500

const finite = v.pipe(v.number(), v.finite())
const WALL_CLOCK = defineRpc({
  name: 'wall-clock',
  request: v.null(),
  reply: v.object({ wallMs: finite, clusterMs: finite }),
})

interface Reading {
  readonly originMs: number
  readonly atMs: number
}

interface RoughReading extends Reading {
  /** The origin of the peer's estimate of the cluster's time. */
  readonly clusterOriginMs: number
}

interface OtherMachines {
  /** In ascending order. */
  readonly originsMs: readonly number[]
  /** The highest of their estimates. */
  readonly clusterOriginMs: number
}

export type ClockMonitorDeps = Pick<HealthContext, 'clock' | 'rpc' | 'members' | 'nodes' | 'timestamps'>

/**
 * Compares this node's wall clock with those of its peers, and notices jumps. The *origin* of a
 * wall clock is its reading minus this node's monotonic time. It only changes if that clock is set.
 *
 * Offsets follow Cristian's algorithm ("Probabilistic clock synchronization", 1989): a reading
 * counts for the middle of its round trip, and a slow one is ignored. No clock is adjusted.
 */
export class ClockMonitor {
  lastJump: { readonly byMs: number; readonly atMs: number } | undefined
  readonly #deps: ClockMonitorDeps
  readonly #readings = new Map<NodeId, Reading>()
  /**
   * These include slow answers, which make a clock seem behind but never ahead. They count by
   * `upMs`, so that they stay right through a pause.
   */
  readonly #roughReadings = new Map<NodeId, RoughReading>()
  /** Kept until the next reading, because the oracle needs it for every request. */
  #others: OtherMachines | undefined
  /**
   * The newest known timestamp, and the origin by `upMs` of the cluster's time that follows from
   * it.
   */
  #heard = { version: 0, originMs: Number.NEGATIVE_INFINITY }
  #originMs: number
  #seconds = 0

  constructor(deps: ClockMonitorDeps) {
    const { clock, rpc } = deps
    this.#deps = deps
    this.#originMs = clock.wallMs() - clock.now()
    rpc.handle(WALL_CLOCK, () => ({
      wallMs: clock.wallMs(),
      clusterMs: Math.max(0, clock.upMs() + this.#heard.originMs),
    }))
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
    const { clock, rpc, members } = this.#deps
    const own = members.machineOf(rpc.self)
    const others = [...this.#roughReadings].flatMap(([node, reading]) =>
      members.machineOf(node) === own ? [] : reading,
    )
    const newestMs = Math.max(...others.map(({ atMs }) => atMs))
    const origins = others.flatMap(({ atMs, originMs }) => (newestMs - atMs < READING_AGE_MS_MAX ? originMs : []))
    return origins.length === 0 ? undefined : clock.upMs() + Math.max(...origins)
  }

  /**
   * The median of the clocks of all machines. A silent machine counts with its last reading.
   * `issuedMs` is a time that the cluster's timestamps have reached.
   */
  agreedWallMs(issuedMs: number): number | undefined {
    this.#others ??= this.#otherMachines()
    const { originsMs, clusterOriginMs } = this.#others
    if (originsMs.length === 0) return undefined
    const { clock } = this.#deps
    const upMs = clock.upMs()
    const clusterMs = Math.max(issuedMs - upMs, this.#heard.originMs, clusterOriginMs)
    return upMs + agreedTime(clock.wallMs() - upMs, originsMs, clusterMs)
  }

  /** Asks at once, because a node that starts with a wrong clock may soon run the oracle. */
  onLinkUp(node: NodeId): void {
    void this.#readPeerClock(node)
  }

  onSecond(): void {
    const { clock, rpc, nodes } = this.#deps
    const atMs = clock.now()
    const byMs = clock.wallMs() - atMs - this.#originMs
    this.#originMs += byMs
    if (Math.abs(byMs) >= CLOCK_OFF_MS) this.lastJump = { byMs, atMs }
    this.#hearTimestamp()
    if (this.#seconds++ % POLL_EVERY_SECONDS !== 0) return
    for (const node of nodes()) if (node !== rpc.self) void this.#readPeerClock(node)
  }

  #hearTimestamp(): void {
    const { clock, timestamps } = this.#deps
    const version = timestamps.newestKnown
    if (version <= this.#heard.version) return
    // An idle oracle may report an old timestamp, which must not set the estimate far back.
    const originMs = Math.max(version / TIMESTAMPS_PER_MS - clock.upMs(), this.#heard.originMs - LOST_MS_MAX)
    this.#heard = { version, originMs }
  }

  /** Each machine counts once, with its newest reading. */
  #otherMachines(): OtherMachines {
    const { rpc, members, nodes } = this.#deps
    const newest = new Map<NodeId, RoughReading>()
    for (const node of nodes()) {
      const [machine, reading] = [members.machineOf(node), this.#roughReadings.get(node)]
      if (reading === undefined || machine === members.machineOf(rpc.self)) continue
      if (reading.atMs >= (newest.get(machine) ?? reading).atMs) newest.set(machine, reading)
    }
    const readings = [...newest.values()]
    return {
      originsMs: readings.map(({ originMs }) => originMs).sort((a, b) => a - b),
      clusterOriginMs: Math.max(...readings.map(({ clusterOriginMs }) => clusterOriginMs)),
    }
  }

  async #readPeerClock(node: NodeId): Promise<void> {
    const { clock, rpc } = this.#deps
    const [askedMs, askedUpMs] = [clock.now(), clock.upMs()]
    const reply = await rpc.tryCall(node, WALL_CLOCK, null)
    const [atMs, upMs] = [clock.now(), clock.upMs()]
    if (reply === undefined || upMs - askedUpMs > READING_AGE_MS_MAX) return
    const { wallMs, clusterMs } = reply
    this.#roughReadings.set(node, { originMs: wallMs - upMs, clusterOriginMs: clusterMs - upMs, atMs: upMs })
    this.#others = undefined
    if (atMs - askedMs > ROUND_TRIP_MS_MAX) return
    this.#readings.set(node, { originMs: wallMs - (askedMs + atMs) / 2, atMs })
  }
}
