import { isClientId, type NodeId, type Version } from '@cordillera/base'

/**
 * Where the safe point may be: at the minimum of the oldest snapshots that the nodes report, each no older than
 * {@link SILENT_MS}. A node, or a client, that is silent for so long loses its snapshots; one that had none is not waited for
 * longer than {@link SILENT_EMPTY_MS}: what is overwritten while the safe point stands still has to be kept, which costs more than the
 * writes themselves.
 *
 * A new keeper knows no reports: it waits for {@link UNHEARD_MS} for one of every known node, for {@link SILENT_MS} where the oracle before
 * knew of snapshots, and for {@link UNHEARD_MS} in any case where there may be clients, whom nobody knows. Cursors outlive the processes that kept their snapshots: when all were killed at once nobody reports any, so it
 * gives them `returnMs` to come back.
 */
export const SILENT_MS = 60_000
/** Several times as long as a node that can reach the oracle takes to report. */
export const SILENT_EMPTY_MS = 5_000
/** Much longer than whoever can reach a new oracle takes to report. */
export const UNHEARD_MS = 10_000

export interface SafePointKeeperOptions {
  readonly nowMs: number
  /** The nodes that had snapshots when the oracle before was last heard of. */
  readonly holders: readonly NodeId[]
  readonly expectsClients: boolean
  readonly returnMs: number
}

interface Report {
  readonly oldest: Version
  readonly hasSnapshots: boolean
  readonly atMs: number
}

export class SafePointKeeper {
  readonly #sinceMs: number
  readonly #expectsClients: boolean
  readonly #returnMs: number
  readonly #reports = new Map<NodeId, Report>()
  /** The nodes that have ever reported to this keeper. */
  readonly #heard = new Set<NodeId>()

  constructor({ nowMs, holders, expectsClients, returnMs }: SafePointKeeperOptions) {
    this.#sinceMs = nowMs
    // As if they had just said that they hold everything: nothing else is known of them.
    for (const nodeId of holders) this.#reports.set(nodeId, { oldest: 0, hasSnapshots: true, atMs: nowMs })
    this.#expectsClients = expectsClients
    this.#returnMs = returnMs
  }

  /** Whether a client has reported that is not yet taken for gone, or one may be about to. */
  hasClients(nowMs: number): boolean {
    if (this.#expectsClients && nowMs - this.#sinceMs < UNHEARD_MS) return true
    for (const nodeId of this.#reports.keys()) if (isClientId(nodeId)) return true
    return false
  }

  /** The nodes for whose snapshots the safe point waits, in order, without clients. */
  holders(): NodeId[] {
    const holders: NodeId[] = []
    for (const [nodeId, { hasSnapshots }] of this.#reports)
      if (hasSnapshots && !isClientId(nodeId)) holders.push(nodeId)
    return holders.sort((a, b) => a - b)
  }

  /** `oldest` is the greatest version there can be when the reporter leaves. */
  onReport(nodeId: NodeId, oldest: Version, hasSnapshots: boolean, nowMs: number): void {
    if (!isClientId(nodeId)) this.#heard.add(nodeId)
    if (oldest === Number.MAX_SAFE_INTEGER) this.#reports.delete(nodeId)
    else this.#reports.set(nodeId, { oldest, hasSnapshots, atMs: nowMs })
  }

  /** 0: nowhere yet. May be below an earlier one: a safe point that was announced does not go back. */
  candidate(known: Iterable<NodeId>, nowMs: number): Version {
    const ageMs = nowMs - this.#sinceMs
    if (ageMs < this.#returnMs) return 0
    if (this.#expectsClients && ageMs < UNHEARD_MS) return 0
    if (ageMs < UNHEARD_MS) {
      for (const nodeId of known) if (!this.#heard.has(nodeId)) return 0
    }
    let least = Number.POSITIVE_INFINITY
    for (const [nodeId, { oldest, hasSnapshots, atMs }] of this.#reports) {
      if (nowMs - atMs >= (hasSnapshots ? SILENT_MS : SILENT_EMPTY_MS)) this.#reports.delete(nodeId)
      else if (oldest < least) least = oldest
    }
    return least === Number.POSITIVE_INFINITY ? 0 : least
  }
}
