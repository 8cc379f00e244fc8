import {
  type Clock,
  CordilleraError,
  type Logger,
  type NodeId,
  type Random,
  type RangeId,
  SweepPace,
} from '@cordillera/base'
import type { Descriptor, ReplicaPlace } from '@cordillera/ranges'
import type { Replicas } from '@cordillera/replicas'
import { type Calls, defineCall, schema } from '@cordillera/rpc'
import type { SnapshotSource } from '@cordillera/timestamps'
import * as v from 'valibot'
import type { RangeFinder } from './range-finder.js'
import { type ReplicaHash, ReplicaHasher } from './replica-hash.js'

/** What the voters of a range hold at one timestamp, everything up to which is at or below `index` of its log. Null: no answer. */
export interface RangeHashes {
  readonly rangeId: RangeId
  readonly index: number
  readonly replicas: readonly { readonly nodeId: NodeId; readonly appliedIndex: number; readonly hash: string | null }[]
}

/**
 * Compares what the replicas of ranges hold: databases lose data and do not say so, and defects make replicas diverge.
 *
 * All voters hash the range at one open snapshot ({@link ReplicaHasher}). Where a majority of them agree and one does not, also when
 * they are asked once more, that one is wrong, and is silenced: it takes part no more, not after a restart either, and is
 * replaced as one with a damaged log is. So at no time do fewer than a majority of good ones remain. Without a majority nobody can
 * say who is right: that is only told.
 *
 * Each node looks at the ranges that it leads, each about once in `scrubMs`, one after the other, and at those that
 * people ask for.
 */
export interface RangeScrubDeps {
  readonly replicas: Replicas
  readonly finder: RangeFinder
  readonly calls: Calls
  readonly snapshots: SnapshotSource
  readonly scrubMs: number
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
}

const HASH = defineCall({
  name: 'hash',
  request: v.object({ rangeId: schema.rangeId, replicaId: schema.replicaId, version: schema.id, at: schema.id }),
  reply: v.object({ appliedIndex: schema.count, hash: v.string() }),
  // A node hashes one replica at a time, and 64 MiB take about ten seconds.
  timeoutMs: 120_000,
})

const QUARANTINE = defineCall({
  name: 'quarantine',
  request: v.object({ rangeId: schema.rangeId, replicaId: schema.replicaId }),
  reply: schema.nothing,
  timeoutMs: 5_000,
})

const SNAPSHOT_MS = 5_000

/** A voter, and what it answered; undefined: nothing. */
export interface VoterHash {
  readonly place: ReplicaPlace
  readonly hash: ReplicaHash | undefined
}

export class RangeScrub {
  readonly #deps: RangeScrubDeps
  /** When ranges that are led here are looked at next. */
  readonly #dueMs = new Map<RangeId, number>()
  readonly #sweeps = new SweepPace()
  #isBusy = false

  constructor(deps: RangeScrubDeps) {
    this.#deps = deps
    const { calls, replicas } = deps
    const hasher = new ReplicaHasher(deps)
    calls.handle(HASH, (request) => hasher.hash(request))
    calls.handle(QUARANTINE, ({ rangeId, replicaId }) => replicas.quarantine.add(rangeId, replicaId, 'diverged'))
  }

  /** To be called about once a second. */
  onRound(): void {
    if (!this.#sweeps.isDue(this.#deps.replicas.size)) return
    const rangeId = this.#nextDue()
    if (rangeId === undefined || this.#isBusy) return
    const { clock, logger, scrubMs } = this.#deps
    this.#isBusy = true
    this.#dueMs.set(rangeId, clock.now() + scrubMs)
    this.compare(rangeId)
      .catch((error) => logger.debug('range-not-scrubbed', { rangeId, error: String(error) }))
      .finally(() => {
        this.#isBusy = false
      })
  }

  /** Rejects with `NOT_FOUND`, and with `UNAVAILABLE` when no snapshot could be opened; who does not answer has no hash. */
  async compare(rangeId: RangeId): Promise<RangeHashes> {
    const first = await this.#ask(rangeId)
    const hasOutliers = outliers(first.voters).length > 0
    const { descriptor, voters } = hasOutliers ? await this.#ask(rangeId) : first
    const diverged = outliers(voters).filter((place) =>
      outliers(first.voters).some(({ replicaId }) => replicaId === place.replicaId),
    )
    if (areDifferent(voters)) this.#logDivergence(descriptor, voters)
    for (const place of diverged) await this.#quarantine(descriptor, place)
    const indexes = voters.flatMap(({ hash }) => hash?.appliedIndex ?? [])
    return {
      rangeId,
      index: indexes.length === 0 ? 0 : Math.min(...indexes),
      replicas: voters.map(({ place: { nodeId }, hash }) => {
        return { nodeId, appliedIndex: hash?.appliedIndex ?? 0, hash: hash?.hash ?? null }
      }),
    }
  }

  /** The one that has waited for longest: where there are more than can be looked at in time, all are late alike. */
  #nextDue(): RangeId | undefined {
    const { replicas, clock, random, scrubMs } = this.#deps
    const nowMs = clock.now()
    for (const rangeId of this.#dueMs.keys()) {
      if (replicas.replica(rangeId)?.core.role !== 'leader') this.#dueMs.delete(rangeId)
    }
    let next: RangeId | undefined
    let nextDueMs = nowMs
    for (const { descriptor, core } of replicas.replicas()) {
      if (core.role !== 'leader') continue
      const { rangeId } = descriptor
      const dueMs = this.#dueMs.get(rangeId)
      if (dueMs === undefined) this.#dueMs.set(rangeId, nowMs + random.below(scrubMs))
      else if (dueMs <= nextDueMs) {
        next = rangeId
        nextDueMs = dueMs
      }
    }
    return next
  }

  async #ask(rangeId: RangeId): Promise<{ readonly descriptor: Descriptor; readonly voters: readonly VoterHash[] }> {
    const { finder, snapshots } = this.#deps
    const descriptor = await finder.require(rangeId)
    const at = await this.#openSnapshot()
    try {
      const places = descriptor.replicas.filter(({ type }) => type !== 'learner')
      const asked = places.map(async (place) => ({ place, hash: await this.#askOne(descriptor, place, at) }))
      return { descriptor, voters: await Promise.all(asked) }
    } finally {
      snapshots.close(at, false)
    }
  }

  #openSnapshot(): Promise<number> {
    const { snapshots, clock } = this.#deps
    return new Promise((resolve, reject) => {
      snapshots.open(0, clock.now() + SNAPSHOT_MS, (error, at) => (error === undefined ? resolve(at) : reject(error)))
    })
  }

  async #askOne({ rangeId, epoch }: Descriptor, place: ReplicaPlace, at: number): Promise<ReplicaHash | undefined> {
    const { calls, logger } = this.#deps
    const { nodeId, replicaId } = place
    try {
      return await calls.ask(nodeId, HASH, { rangeId, replicaId, version: epoch.version, at })
    } catch (error) {
      if (!(error instanceof CordilleraError)) throw error
      logger.debug('replica-not-hashed', { rangeId, replicaId, nodeId, detail: error.message })
      return undefined
    }
  }

  #logDivergence({ rangeId }: Descriptor, voters: readonly VoterHash[]): void {
    const hashes = voters.map(
      ({ place, hash }) => `${place.replicaId}@${place.nodeId} ${hash?.hash.slice(0, 16) ?? '-'}`,
    )
    this.#deps.logger.error('replicas-diverged', { rangeId, hashes })
  }

  async #quarantine({ rangeId }: Descriptor, { replicaId, nodeId }: ReplicaPlace): Promise<void> {
    try {
      await this.#deps.calls.ask(nodeId, QUARANTINE, { rangeId, replicaId })
    } catch (error) {
      if (!(error instanceof CordilleraError)) throw error
      this.#deps.logger.error('replica-not-quarantined', { rangeId, replicaId, nodeId, detail: error.message })
    }
  }
}

function areDifferent(voters: readonly VoterHash[]): boolean {
  return new Set(voters.flatMap(({ hash }) => hash?.hash ?? [])).size > 1
}

/** Voters that differ from what a majority of all voters have; none where there is no such majority, or two configurations. */
export function outliers(voters: readonly VoterHash[]): ReplicaPlace[] {
  if (voters.some(({ place }) => place.type !== 'voter')) return []
  const counts = new Map<string, number>()
  for (const { hash } of voters) if (hash !== undefined) counts.set(hash.hash, (counts.get(hash.hash) ?? 0) + 1)
  const [agreed] = [...counts].find(([, count]) => count * 2 > voters.length) ?? []
  if (agreed === undefined) return []
  return voters.flatMap(({ place, hash }) => (hash !== undefined && hash.hash !== agreed ? [place] : []))
}
