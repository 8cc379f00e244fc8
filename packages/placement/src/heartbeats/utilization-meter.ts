import type { Clock } from '@cordillera/base'
import { BottleneckDetector } from '../rules/bottleneck-detector.js'
import { FULL_UTILIZATION, IDLE, type Resource, type Utilization } from '../rules/resources.js'
import { FsyncLatencyBaseline } from './fsync-latency-baseline.js'

export interface UtilizationMeterDeps {
  readonly clock: Clock
  /** The total time that the event loop has worked, or that the process has used its CPU limit. */
  busyMs(): number
}

/** The node's traffic in the last second, apart from the syncs of its log. */
export interface NodeTraffic {
  /** Its pings to other machines have all met a queue. */
  readonly isLinkQueued: boolean
  readonly readBytesPerSec: number
  /** The total size of the Raft snapshots that it has sent and received. */
  readonly copiedBytes: number
}

/**
 * The weight of the latest second. Links and disks are noisier, so they need six seconds to fill.
 */
const CPU_WEIGHT = 1 / 2
const SLOW_WEIGHT = 1 / 4
/**
 * A sync has waited for bandwidth if it took this many times as long as the baseline, plus a
 * margin.
 */
const SLOW_SYNC = { factor: 4, marginMs: 5 }
/**
 * Less traffic fills no link or disk. A delay then has another cause, and no split would end it.
 */
const TRAFFIC_BYTES_MIN = 32_000

/**
 * Measures how full a node's resources are. A link or a disk has no known capacity, so it counts as
 * full while work queues for it. That needs no setting, whatever its speed. See decision 0014.
 */
export class UtilizationMeter {
  utilization: Utilization = IDLE
  readonly #deps: UtilizationMeterDeps
  readonly #detector = new BottleneckDetector()
  #sampled: { readonly atMs: number; readonly busyMs: number; readonly copiedBytes: number }
  readonly #baseline = new FsyncLatencyBaseline()
  /** A sync can last several seconds, so this may be carried over. */
  #slowSyncMs = 0
  #syncedBytes = 0
  readonly #bytesPerSec = { requests: 0, copies: 0 }

  constructor(deps: UtilizationMeterDeps) {
    this.#deps = deps
    this.#sampled = { atMs: deps.clock.now(), busyMs: deps.busyMs(), copiedBytes: 0 }
  }

  /** See `ReportedNode.bottlenecks`. */
  get bottlenecks(): Resource[] {
    return this.#detector.at(this.#deps.clock.now())
  }

  /**
   * Under any steady load the log syncs all the time, and more load only makes its batches larger.
   * So only syncs that take much longer than the baseline show that the disk is full.
   */
  onSync(durationMs: number, bytes: number): void {
    this.#syncedBytes += bytes
    this.#baseline.onSync(durationMs, bytes)
    if (durationMs > SLOW_SYNC.factor * this.#baseline.ms + SLOW_SYNC.marginMs) this.#slowSyncMs += durationMs
  }

  onSecond({ isLinkQueued, readBytesPerSec, copiedBytes }: NodeTraffic): void {
    const before = this.#sampled
    this.#sampled = { atMs: this.#deps.clock.now(), busyMs: this.#deps.busyMs(), copiedBytes }
    const elapsedMs = Math.max(1, this.#sampled.atMs - before.atMs)
    const cpu = Math.min(1, Math.max(0, (this.#sampled.busyMs - before.busyMs) / elapsedMs))
    const slowSyncMs = Math.min(this.#slowSyncMs, elapsedMs)
    this.#slowSyncMs -= slowSyncMs
    this.#baseline.onSecond()

    const rates = this.#bytesPerSec
    const perSec = (bytes: number): number => (1_000 * bytes) / elapsedMs
    rates.requests = blend(rates.requests, perSec(this.#syncedBytes) + readBytesPerSec, SLOW_WEIGHT)
    rates.copies = blend(rates.copies, perSec(copiedBytes - before.copiedBytes), SLOW_WEIGHT)
    this.#syncedBytes = 0
    // A busy event loop makes pings and syncs look late. And a queue of snapshots ends by itself.
    const isDueToRequests = cpu < FULL_UTILIZATION.cpu && rates.requests >= Math.max(TRAFFIC_BYTES_MIN, rates.copies)

    this.utilization = {
      cpu: blend(this.utilization.cpu, cpu, CPU_WEIGHT),
      link: blend(this.utilization.link, isDueToRequests && isLinkQueued ? 1 : 0, SLOW_WEIGHT),
      disk: blend(this.utilization.disk, isDueToRequests ? slowSyncMs / elapsedMs : 0, SLOW_WEIGHT),
    }
    this.#detector.onSecond(this.utilization, this.#sampled.atMs)
  }
}

function blend(average: number, latest: number, weight: number): number {
  return average + (latest - average) * weight
}
