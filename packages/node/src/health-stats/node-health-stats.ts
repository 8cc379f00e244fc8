import type { IdleTimers, NodeId, Timer } from '@cordillera/base'
import type { UnreachablePeers } from '@cordillera/placement'
import type { HealthContext } from '../health-context.js'
import { ClockMonitor, type ClockMonitorDeps } from './clock-monitor.js'
import { DiskSpaceTrend } from './disk-space-trend.js'
import { EventLoopLag } from './event-loop-lag.js'
import {
  DAMAGE_ALERT_MS,
  type HealthStatsReport,
  KILL_ALERT_MS,
  type MemoryReport,
  type SecurityReport,
  SLOWDOWNS_WINDOW_MS,
} from './health-stats-report.js'
import { LinkMonitor, type LinkMonitorDeps, type OwnLoad } from './link-monitor.js'
import { WAIT_MS_MAX } from './link-queue.js'

/**
 * A range with this many elections in 15 minutes is unstable. One failure and its repair cause
 * fewer.
 */
const UNSTABLE_ELECTIONS = 4
/** The node's other timers fire at the same moments, so this one adds no wake-ups. */
const TICK_MS = 100
/** Half an election timeout. */
const PAUSE_MS = 500
/** A pause may be the cause of a link that breaks or returns within this time. */
const AFTER_PAUSE_MS = 5_000
/** A fifth of an election timeout. The alert `CordilleraOverloaded` has the same limit. */
export const OVERLOADED_MS = 200
/** Such a delay can make a ping look queued, so the link monitor must not blame the network. */
const BUSY_LATE_MS = 30
/** The level at which placement counts a resource as full. */
const BUSY_UTILIZATION = 0.8
/** Keeps the report small however many clients there are. `doctor` names only a few. */
const RELAYED_HOSTS_MAX = 16
/** Keeps the report small however many ranges there are. */
const CONTENDED_RANGES_MAX = 64

type NodeHealthStatsDeps = ClockMonitorDeps &
  LinkMonitorDeps &
  Pick<
    HealthContext,
    | 'config'
    | 'platform'
    | 'clock'
    | 'transport'
    | 'rpc'
    | 'links'
    | 'members'
    | 'nodes'
    | 'log'
    | 'fsyncs'
    | 'damage'
    | 'resources'
    | 'replicas'
    | 'router'
  >

/** A node's measurements of its own health, for metrics and `doctor`. They need no quorum. */
export class NodeHealthStats {
  /** From the placement driver's last heartbeat reply. These nodes may be switched off. */
  decommissioned: readonly NodeId[] = []
  readonly clockMonitor: ClockMonitor
  readonly linkMonitor: LinkMonitor
  readonly #deps: NodeHealthStatsDeps
  readonly #lag = new EventLoopLag()
  readonly #space = new DiskSpaceTrend()
  readonly #startedAtMs: number
  readonly #lostAtMs = new Map<NodeId, number>()
  readonly #suddenlyLostAtMs = new Map<NodeId, number>()
  #unlinkedSinceMs = new Map<NodeId, number>()
  #pause: { readonly forMs: number; readonly atMs: number } | undefined
  #diskUnhealthySinceMs: number | undefined
  #diskSlowAtMs: number | undefined
  #diskSlowdownsAtMs: number[] = []

  constructor(deps: NodeHealthStatsDeps) {
    this.#deps = deps
    const { clock, logger, rpc, links, members, load, resources, storeMonitor, timestamps } = deps
    this.clockMonitor = new ClockMonitor({ clock, rpc, members, nodes: deps.nodes, timestamps })
    const nodes = () => deps.nodes().filter((node) => !this.decommissioned.includes(node))
    this.linkMonitor = new LinkMonitor(
      { clock, logger, rpc, links, members, nodes, load, resources, storeMonitor },
      () => this.#load(),
    )
    this.#startedAtMs = clock.now()
  }

  start(idleTimers: IdleTimers): Timer {
    const { clock } = this.#deps
    return idleTimers.everyTick(TICK_MS, (lateMs) => {
      this.#lag.add(lateMs)
      if (lateMs >= PAUSE_MS) this.#pause = { forMs: lateMs, atMs: clock.now() }
    })
  }

  onSecond(): void {
    const { storeMonitor } = this.#deps.replicas
    const nowMs = this.#deps.clock.now()
    this.clockMonitor.onSecond()
    this.linkMonitor.onSecond()
    this.#lag.onSecond()
    this.#space.add(nowMs, storeMonitor.freeBytes)
    this.#unlinkedSinceMs = new Map(this.#unlinked().map((node) => [node, this.#unlinkedSinceMs.get(node) ?? nowMs]))
    const { condition, space } = storeMonitor.report
    // A log that waits for space looks stalled too.
    if (condition !== 'healthy' && space === 'ample' && this.#diskUnhealthySinceMs === undefined) {
      this.#diskSlowdownsAtMs = [...this.#recentSlowdowns(nowMs), nowMs]
    }
    this.#diskUnhealthySinceMs = storeMonitor.isDiskUnhealthy ? (this.#diskUnhealthySinceMs ?? nowMs) : undefined
    if (condition !== 'healthy') this.#diskSlowAtMs = nowMs
  }

  #recentSlowdowns(nowMs: number): number[] {
    return this.#diskSlowdownsAtMs.filter((atMs) => nowMs - atMs < SLOWDOWNS_WINDOW_MS)
  }

  onLinkDown(node: NodeId, isAnnounced: boolean): void {
    this.linkMonitor.onLinkDown(node)
    if (!isAnnounced) this.#suddenlyLostAtMs.set(node, this.#deps.clock.now())
    this.#lostAtMs.set(node, this.#deps.clock.now())
  }

  unreachablePeers(): UnreachablePeers {
    const { clock, links } = this.#deps
    const nowMs = clock.now()
    const silent = this.#unlinked().filter((nodeId) => !links.isUp(nodeId))
    return silent.map((nodeId) => {
      const sinceMs = this.#lostAtMs.get(nodeId) ?? this.#unlinkedSinceMs.get(nodeId) ?? nowMs
      return { nodeId, forMs: nowMs - sinceMs, isExact: this.#lostAtMs.has(nodeId) }
    })
  }

  /** The number of members that this node cannot reach, or only through another node. */
  get linksDown(): number {
    return this.#unlinked().length
  }

  get clientsRelayed(): number {
    return this.#deps.transport.relayedClients?.().length ?? 0
  }

  /** Timers were at least this late in half of the last ten seconds. */
  get eventLoopLagMs(): number {
    return this.#lag.typicalMs
  }

  /** Counts followers too, because a leader that keeps crashing remembers no elections. */
  get rangesUnstable(): number {
    return this.#unstable().length
  }

  /** In the last 24 hours. */
  get damageIncidents(): number {
    return this.#deps.damage.recent().filter(({ agoMs }) => agoMs < DAMAGE_ALERT_MS).length
  }

  get memory(): MemoryReport | undefined {
    return this.#deps.platform.memory?.()
  }

  /** In the last hour. */
  get memoryKills(): number {
    return this.memory?.kills.agoMs.filter((agoMs) => agoMs < KILL_ALERT_MS).length ?? 0
  }

  get security(): SecurityReport {
    return this.#deps.platform.security?.() ?? { isInsecure: false, certificate: null }
  }

  report(): HealthStatsReport {
    const { clock, links, nodes, replicas, log, fsyncs, config } = this.#deps
    const { storeMonitor, elections } = replicas
    const nowMs = clock.now()
    const ageOf = (atMs: number | undefined): number | null => (atMs === undefined ? null : nowMs - atMs)
    const jump = this.clockMonitor.lastJump
    return {
      uptimeMs: nowMs - this.#startedAtMs,
      security: this.security,
      lastFailure: config.lastFailure ?? null,
      memory: this.memory ?? null,
      damage: this.#deps.damage.recent(),
      failedSearch: this.#deps.members.failedSearch ?? null,
      hears: nodes().filter((node) => links.isUp(node)),
      unlinked: this.#unlinked().map((nodeId) => ({ nodeId, forMs: ageOf(this.#unlinkedSinceMs.get(nodeId)) ?? 0 })),
      unreachablePeers: this.unreachablePeers(),
      suddenLosses: Array.from(this.#suddenlyLostAtMs, ([nodeId, atMs]) => ({ nodeId, agoMs: nowMs - atMs })),
      links: this.linkMonitor.report(),
      busySeconds: this.linkMonitor.busySeconds,
      queuedSeconds: this.linkMonitor.queuedSeconds,
      slowLookUp: this.#deps.transport.slowLookUp ?? null,
      relayedClients: this.#relayedHosts(nowMs),
      contention: Array.from(this.#deps.router.contention.recent(), ([rangeId, counts]) => ({ rangeId, ...counts }))
        .sort((a, b) => b.waitedMs - a.waitedMs || b.conflicts - a.conflicts)
        .slice(0, CONTENDED_RANGES_MAX),
      clockOffsetMs: this.clockMonitor.offsetMs,
      clockJump: jump ? { byMs: jump.byMs, agoMs: nowMs - jump.atMs } : null,
      eventLoopLagMs: this.eventLoopLagMs,
      pause: this.#pause ? { forMs: this.#pause.forMs, agoMs: nowMs - this.#pause.atMs } : null,
      disk: {
        freeBytes: Number.isFinite(storeMonitor.freeBytes) ? Math.max(0, storeMonitor.freeBytes) : null,
        neededBytes: storeMonitor.shortBytes,
        fillBytesPerSec: this.#space.bytesPerSec,
        syncMs: Math.max(fsyncs.last, log.stats.writingForMs),
        unhealthyForMs: ageOf(this.#diskUnhealthySinceMs),
        slowAgoMs: ageOf(this.#diskSlowAtMs),
        slowdowns: this.#recentSlowdowns(nowMs).length,
      },
      unstable: this.#unstable().map(([rangeId, times]) => ({
        rangeId,
        elections: times.length,
        firstAgoMs: nowMs - times[0]!,
      })),
      leadershipsWon: elections.won.map(({ rangeId, kind, atMs }) => ({ rangeId, kind, agoMs: nowMs - atMs })),
    }
  }

  #load(): OwnLoad {
    const { clock, resources } = this.#deps
    const hasPaused = this.#pause !== undefined && clock.now() - this.#pause.atMs < AFTER_PAUSE_MS
    const isCpuFull = resources.utilization.cpu >= BUSY_UTILIZATION
    return {
      isBusy: this.#lag.latestMs >= BUSY_LATE_MS || isCpuFull,
      // With a full CPU, frames can pile up in the sockets although the timers are on time.
      lagMs: isCpuFull ? WAIT_MS_MAX : this.#lag.meanMs,
      isOverloaded: hasPaused || this.eventLoopLagMs >= OVERLOADED_MS,
    }
  }

  #relayedHosts(nowMs: number): HealthStatsReport['relayedClients'] {
    const oldest = new Map<string, number>()
    for (const { address, sinceMs } of this.#deps.transport.relayedClients?.() ?? []) {
      if (!oldest.has(address)) oldest.set(address, nowMs - sinceMs)
    }
    return Array.from(oldest, ([address, forMs]) => ({ address, forMs })).slice(0, RELAYED_HOSTS_MAX)
  }

  #unstable() {
    return [...this.#deps.replicas.elections.recent()].filter(([, times]) => times.length >= UNSTABLE_ELECTIONS)
  }

  #unlinked(): NodeId[] {
    const { rpc, links, nodes } = this.#deps
    const peers = nodes().filter((node) => node !== rpc.self && !this.decommissioned.includes(node))
    return peers.filter((node) => !links.isUp(node) || links.isRelayed(node))
  }
}
