import {
  type Clock,
  CordilleraError,
  type Incarnation,
  type Logger,
  logInternalError,
  mapLimited,
  type NodeId,
  type RangeId,
  SingleFlight,
  type Term,
} from '@cordillera/base'
import { MEASUREMENTS_MAX, type RangeFinder } from '@cordillera/range-operations'
import { type Descriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { MultiRaftHost, Replica } from '@cordillera/replicas'
import type { RpcEndpoint } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import { activityOf, NO_RATES } from '../rules/resources.js'
import { HEARTBEAT, type Heartbeat, type HeartbeatAnswer, type RangeReport } from './heartbeat-rpc.js'
import type { RangeLoadMeter } from './range-load-meter.js'
import type { UnreachablePeers } from './unreachable-peers.js'
import type { UtilizationMeter } from './utilization-meter.js'

export interface StoreHeartbeatSenderDeps {
  readonly identity: { readonly incarnation: Incarnation }
  readonly replicas: MultiRaftHost
  readonly stateStore: Pick<StateStore, 'sizes' | 'flusher' | 'stats'>
  readonly load: RangeLoadMeter
  readonly resources: Pick<UtilizationMeter, 'utilization' | 'bottlenecks'>
  readonly space: Pick<Heartbeat, 'disk'>
  readonly rpc: RpcEndpoint
  readonly finder: Pick<RangeFinder, 'nodesOf'>
  readonly clock: Clock
  readonly logger: Logger
  unreachablePeers(): UnreachablePeers
  onAnswer(answer: HeartbeatAnswer): void
}

interface Reported {
  readonly fingerprint: string
  readonly bytes: number
  readonly tableBytes: number
  readonly load: number
}

/** Heartbeats between two full ones. Reporting an idle range costs more than running it. */
const FULL_INTERVAL = 60
/** Beyond 600 ranges, full heartbeats become rarer, and average ten ranges per heartbeat. */
const FULL_INTERVAL_PER_RANGE = 0.1
/** Even on the largest store, the driver learns of small changes within five minutes. */
const FULL_INTERVAL_MAX = 300
/** Smaller changes wait for the next full heartbeat. */
const CHANGE_FRACTION_MIN = 0.1
/** The load of a nearly idle range changes by a large fraction with every request. */
const CHANGE_LOAD_MIN = 5
/** Far below the default sizes for splits and merges, so smaller changes decide nothing. */
const CHANGE_BYTES_MIN = 256 << 10
/** How often an idle range is measured. Only compactions change its size. */
const MEASURE_MS = 600_000
/** Ranges with few new entries share a rate, or scattered puts would each buy a measurement. */
const FEW_ENTRIES = 32
/** Together, such ranges cause at most a hundred measurements a second. */
const MEASURE_MS_PER_RANGE = 10
/** A longer time without an answer is an outage, and not just a change of the driver. */
const OUTAGE_MS = 30_000

interface Measured {
  readonly version: number
  readonly versionSinceMs: number
  readonly appliedIndex: number
  readonly atMs: number
  readonly bytes: number
  /** Placement counts only these, because a split finds its key in the tables. */
  readonly tableBytes: number
  readonly diskBytes: number
  /** Rows may have counted twice, because a flush was running or a dead copy was left. */
  readonly isRough: boolean
  readonly tablesEpoch: number
}

/**
 * Reports the ranges that this node leads to the placement driver, about once a second.
 *
 * One message does the work of TiKV's store heartbeat and of its region heartbeats. Most list only
 * the ranges that have changed.
 */
export class StoreHeartbeatSender {
  readonly #deps: StoreHeartbeatSenderDeps
  readonly #reported = new Map<RangeId, Reported>()
  /** Ranges that were quiescent and had no load. They are skipped until that changes. */
  readonly #quiesced = new Map<RangeId, { readonly descriptor: Descriptor; readonly term: Term }>()
  readonly #measured = new Map<RangeId, Measured>()
  /** Rises with each flush, and whenever the engine has turned a write buffer into a table. */
  #tablesEpoch = 0
  #driver: NodeId = 0
  #sequence = 0
  #heartbeatsToFull = 0
  #answeredAtMs = Number.NEGATIVE_INFINITY
  #inTouchSinceMs = 0
  #proven: Heartbeat['proven']
  readonly #sending = new SingleFlight()

  constructor(deps: StoreHeartbeatSenderDeps) {
    this.#deps = deps
  }

  /** Only sweeps and full heartbeats visit quiescent ranges. */
  onSecond(isSweep = true): void {
    if (this.#sending.isRunning) return
    this.#sending
      .run(() => this.#send(isSweep))
      .catch((error) => {
        if (!(error instanceof CordilleraError)) logInternalError(this.#deps.logger, error, { task: 'heartbeat' })
        this.#driver = 0
      })
  }

  /** The last measured size of a range that this node leads. */
  bytesOf({ rangeId, epoch }: Descriptor): number | undefined {
    const measured = this.#measured.get(rangeId)
    return measured?.version === epoch.version ? measured.bytes : undefined
  }

  async #send(isSweep: boolean): Promise<void> {
    const { rpc, clock, finder, unreachablePeers, onAnswer } = this.#deps
    const driver = finder.nodesOf(SYSTEM_RANGE_ID).find((node) => rpc.canReach(node)) ?? 0
    if (driver === 0) return
    if (driver !== this.#driver || this.#heartbeatsToFull-- <= 0) this.#resync(driver)
    const isFull = this.#reported.size === 0
    const ranges = await this.#changed(isSweep || isFull)
    if (isFull) this.#heartbeatsToFull = fullInterval(ranges.length)
    const { utilization, bottlenecks } = this.#deps.resources
    const { incarnation } = this.#deps.identity
    const nowMs = clock.now()
    if (nowMs - this.#answeredAtMs > OUTAGE_MS) this.#inTouchSinceMs = nowMs
    const heartbeat = {
      incarnation,
      sequence: ++this.#sequence,
      isFull,
      ranges,
      loadDrift: this.#loadDrift(),
      utilization,
      bottlenecks,
      isGateway: this.#deps.load.isGateway,
      disk: this.#deps.space.disk,
      reachability: { unreachablePeers: unreachablePeers(), inTouchMs: nowMs - this.#inTouchSinceMs },
      proven: this.#proven,
    }
    const answer = await rpc.call(driver, HEARTBEAT, heartbeat)
    this.#answeredAtMs = nowMs
    this.#proven = answer.proven
    if (answer.resync) this.#driver = 0
    onAnswer(answer)
  }

  #resync(driver: NodeId): void {
    this.#driver = driver
    this.#reported.clear()
    this.#quiesced.clear()
  }

  async #changed(isSweep: boolean): Promise<RangeReport[]> {
    const { replicas, stateStore } = this.#deps
    this.#tablesEpoch = (await stateStore.sizes.bufferEpoch()) + stateStore.stats.flushes
    const reports: RangeReport[] = []
    const leaders = [...(isSweep ? replicas.replicas() : replicas.awake())].filter(isLeading)
    const candidates = leaders.filter((replica) => !this.#isStillQuiesced(replica))
    await mapLimited(candidates, MEASUREMENTS_MAX, async (replica) => {
      const measured = await this.#measure(replica)
      const { rangeId, epoch } = replica.descriptor
      if (!isLeading(replica) || measured.version !== epoch.version) return
      const report = this.#describe(replica, measured)
      const { descriptor, term, isLoadKnown, behind, loadSplit } = report
      const { version, confVersion } = epoch
      const fingerprint = [term, version, confVersion, isLoadKnown, behind, loadSplit?.kind, loadSplit?.key].join(':')
      const { bytes, tableBytes } = measured
      const now = { fingerprint, bytes, tableBytes, load: activityOf(report) }
      const isQuiesced = replica.core.quiescent && isLoadKnown && now.load === 0 && loadSplit === undefined
      // A follower can catch up between two heartbeats, and the range is then quiescent again.
      if (isQuiesced && behind.length === 0) this.#quiesced.set(rangeId, { descriptor, term })
      else this.#quiesced.delete(rangeId)
      if (!hasChanged(this.#reported.get(rangeId), now)) return
      this.#reported.set(rangeId, now)
      reports.push(report)
    })
    if (!isSweep) return reports
    const led = new Set(leaders.map(({ descriptor }) => descriptor.rangeId))
    for (const known of [this.#reported, this.#quiesced, this.#measured]) {
      for (const rangeId of known.keys()) if (!led.has(rangeId)) known.delete(rangeId)
    }
    return reports
  }

  #isStillQuiesced({ descriptor, term, core }: Replica): boolean {
    const quiesced = this.#quiesced.get(descriptor.rangeId)
    if (quiesced === undefined || !core.quiescent) return false
    const measured = this.#measured.get(descriptor.rangeId)
    // A range can wake for a write and quiesce again between two heartbeats.
    if (measured?.appliedIndex !== core.appliedIndex || this.#isOutdatedByFlush(measured)) return false
    if (measured.isRough) return false
    return quiesced.descriptor === descriptor && quiesced.term === term && this.#loadOf(descriptor.rangeId) === 0
  }

  /**
   * Recent writes reach the tables in a flush, or later in a compaction. That can make an idle range
   * large enough to split.
   */
  #isOutdatedByFlush({ bytes, tableBytes, tablesEpoch }: Measured): boolean {
    return bytes - tableBytes >= CHANGE_BYTES_MIN && tablesEpoch !== this.#tablesEpoch
  }

  #loadOf(rangeId: RangeId): number {
    return activityOf(this.#deps.load.steadyOf(rangeId) ?? NO_RATES)
  }

  /** Ignores nearly idle ranges, whose load can multiply without being reported. */
  #loadDrift(): number {
    let reported = 0
    let now = 0
    for (const [rangeId, { load }] of this.#reported) {
      if (load * CHANGE_FRACTION_MIN < CHANGE_LOAD_MIN) continue
      reported += load
      now += this.#loadOf(rangeId)
    }
    return reported === 0 ? 1 : now / reported
  }

  /** Cached, because asking the engine for a size costs more than the rest of a heartbeat. */
  async #measure({ descriptor, core: { appliedIndex } }: Replica): Promise<Measured> {
    const { stateStore, clock } = this.#deps
    const { rangeId, epoch } = descriptor
    const known = this.#measured.get(rangeId)
    const atMs = clock.now()
    const isSameSpan = known?.version === epoch.version
    const isRough = stateStore.flusher.isFlushing || stateStore.sizes.hasDeadCopy(descriptor)
    // A rough size is due for replacement only when the new one would not be rough too.
    const isReusable = isSameSpan && (isRough || !known.isRough)
    const isSameData = isReusable && known.appliedIndex === appliedIndex
    if (isSameData && !this.#isOutdatedByFlush(known) && atMs - known.atMs < MEASURE_MS) return known
    const isSimilar = isReusable && appliedIndex - known.appliedIndex < FEW_ENTRIES
    if (isSimilar && atMs - known.atMs < MEASURE_MS_PER_RANGE * this.#measured.size) return known
    const versionSinceMs = isSameSpan ? known.versionSinceMs : atMs
    const tablesEpoch = this.#tablesEpoch
    const size = await stateStore.sizes.sizeOf(descriptor)
    const measured = { version: epoch.version, versionSinceMs, appliedIndex, atMs, isRough, tablesEpoch, ...size }
    this.#measured.set(rangeId, measured)
    return measured
  }

  #describe(replica: Replica, { bytes, tableBytes, diskBytes, versionSinceMs }: Measured): RangeReport {
    const { clock, load } = this.#deps
    const { descriptor, term } = replica
    const steady = load.steadyOf(descriptor.rangeId)
    const loadSplit = load.splitOf(replica)
    return {
      descriptor,
      term,
      bytes: tableBytes,
      diskBytes,
      unflushedBytes: bytes - tableBytes,
      isLoadKnown: steady !== undefined,
      ...(steady ?? NO_RATES),
      loadMaxPerSec: load.maxOf(descriptor.rangeId),
      unchangedMs: Math.max(0, clock.now() - versionSinceMs),
      behind: descriptor.replicas.flatMap(({ replicaId, nodeId }) => (replica.lag.isCaughtUp(replicaId) ? [] : nodeId)),
      ...(loadSplit && { loadSplit }),
    }
  }
}

function isLeading({ isClosed, isReadyLeader }: Replica): boolean {
  return isReadyLeader && !isClosed
}

function hasChanged(reported: Reported | undefined, now: Reported): boolean {
  if (reported === undefined || reported.fingerprint !== now.fingerprint) return true
  const differs = (before: number, after: number, min: number): boolean =>
    Math.abs(after - before) > Math.max(min, CHANGE_FRACTION_MIN * Math.max(before, after))
  const hasResized = (size: 'bytes' | 'tableBytes') => differs(reported[size], now[size], CHANGE_BYTES_MIN)
  return hasResized('bytes') || hasResized('tableBytes') || differs(reported.load, now.load, CHANGE_LOAD_MIN)
}

function fullInterval(ranges: number): number {
  return Math.min(FULL_INTERVAL_MAX, Math.max(FULL_INTERVAL, FULL_INTERVAL_PER_RANGE * ranges))
}
