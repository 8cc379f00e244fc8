import { isClientId, type NodeId, SILENT_EMPTY_REPORTER_MS, type Version } from '@cordillera/base'
import { SafePoint } from '@cordillera/ranges'

/**
 * A node or client loses its snapshots after this long without a report. That survives a long pause
 * or a short partition, but a dead reporter holds the safe point for as long. One without snapshots
 * is forgotten after {@link SILENT_EMPTY_REPORTER_MS}.
 */
export const SILENT_MS = 60_000
/** How long a new oracle waits for first reports. A reachable node needs far less. */
export const UNHEARD_MS = 10_000

export interface SafePointCalculatorOptions {
  readonly nowMs: number
  /** The nodes with open snapshots, according to the previous oracle. */
  readonly holders: readonly NodeId[]
  readonly expectsClients: boolean
  /** Grace period for cursors. After a full restart, no process reports their snapshots. */
  readonly returnMs: number
}

interface Report {
  readonly oldest: Version
  readonly holds?: SafePoint | undefined
  readonly hasSnapshots: boolean
  readonly atMs: number
}

/** Works out how far the GC safe point may advance: at each key, to the oldest live hold on it. */
export class SafePointCalculator {
  readonly #sinceMs: number
  readonly #expectsClients: boolean
  readonly #returnMs: number
  readonly #reports = new Map<NodeId, Report>()
  readonly #heard = new Set<NodeId>()

  constructor({ nowMs, holders, expectsClients, returnMs }: SafePointCalculatorOptions) {
    this.#sinceMs = nowMs
    // Until they report, assume that they need every version.
    for (const nodeId of holders) this.#reports.set(nodeId, { oldest: 0, hasSnapshots: true, atMs: nowMs })
    this.#expectsClients = expectsClients
    this.#returnMs = returnMs
  }

  /** True while the clients of an earlier oracle still have time to report. */
  isAwaitingClients(nowMs: number): boolean {
    return this.#expectsClients && nowMs - this.#sinceMs < UNHEARD_MS
  }

  /** True if a client has reported recently. */
  get hasClients(): boolean {
    for (const nodeId of this.#reports.keys()) if (isClientId(nodeId)) return true
    return false
  }

  /** The sorted ids of the nodes with open snapshots, without clients. */
  holders(): NodeId[] {
    const holders: NodeId[] = []
    for (const [nodeId, { hasSnapshots }] of this.#reports)
      if (hasSnapshots && !isClientId(nodeId)) holders.push(nodeId)
    return holders.sort((a, b) => a - b)
  }

  /** The node or client with the oldest open snapshot. Leaves out those that have not reported. */
  oldestSnapshot(): { holder: NodeId; at: Version } | undefined {
    return [...this.#reports]
      .filter(([, { hasSnapshots, oldest }]) => hasSnapshots && oldest > 1)
      .map(([holder, { oldest, holds }]) => ({ holder, at: Math.min(oldest, holds?.lowest ?? oldest) }))
      .sort((a, b) => a.at - b.at)[0]
  }

  /** A reporter that is leaving passes the highest possible version as `oldest`. */
  onReport(nodeId: NodeId, oldest: Version, hasSnapshots: boolean, nowMs: number, holds?: SafePoint): void {
    if (!isClientId(nodeId)) this.#heard.add(nodeId)
    if (oldest === Number.MAX_SAFE_INTEGER) this.#reports.delete(nodeId)
    else this.#reports.set(nodeId, { oldest, holds, hasSnapshots, atMs: nowMs })
  }

  /** Returns 0 if it is too early to say. The result may go down, but the safe point must not. */
  candidate(known: Iterable<NodeId>, nowMs: number): SafePoint {
    const ageMs = nowMs - this.#sinceMs
    if (ageMs < this.#returnMs) return SafePoint.ZERO
    if (this.isAwaitingClients(nowMs)) return SafePoint.ZERO
    if (ageMs < UNHEARD_MS) {
      for (const nodeId of known) if (!this.#heard.has(nodeId)) return SafePoint.ZERO
    }
    let least = Number.POSITIVE_INFINITY
    const held: SafePoint[] = []
    for (const [nodeId, { oldest, holds, hasSnapshots, atMs }] of this.#reports) {
      if (nowMs - atMs >= (hasSnapshots ? SILENT_MS : SILENT_EMPTY_REPORTER_MS)) this.#reports.delete(nodeId)
      else {
        least = Math.min(least, oldest)
        if (holds !== undefined) held.push(holds)
      }
    }
    return held.reduce((all, holds) => all.min(holds), SafePoint.of(least === Number.POSITIVE_INFINITY ? 0 : least))
  }
}
