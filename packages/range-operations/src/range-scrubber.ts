import type { RangeHashes } from '@cordillera/api'
import { CordilleraError, type RangeId, SingleFlight, SweepSchedule, type Version } from '@cordillera/base'
import type { Descriptor, ReplicaDescriptor } from '@cordillera/ranges'
import { defineRpc, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { openSnapshot } from './node-context.js'
import type { OperationDeps } from './range-leader-rpcs.js'
import { type ReplicaHash, ReplicaHasher } from './replica-hasher.js'

const HASH = defineRpc({
  name: 'hash',
  request: v.object({
    rangeId: schema.rangeId,
    replicaId: schema.replicaId,
    version: schema.id,
    at: schema.id,
  }),
  // No node reads `isVerified`, but those up to 0.2.0 refuse a request without it.
  encodeRequest: (request) => ({ ...request, isVerified: false }),
  reply: v.object({ appliedIndex: schema.count, hash: v.string() }),
  // A node hashes one replica at a time, and a full range takes many seconds.
  timeoutMs: 120_000,
})

const QUARANTINE = defineRpc({
  name: 'quarantine',
  request: v.object({ rangeId: schema.rangeId, replicaId: schema.replicaId }),
  reply: schema.nothing,
  timeoutMs: 5_000,
})

export interface VoterHash {
  readonly member: ReplicaDescriptor
  readonly hash: ReplicaHash | undefined
}

/**
 * Compares replicas to detect silent data loss and divergence. Each node scrubs the ranges that it
 * leads, one at a time.
 *
 * All voters hash the range at one snapshot, and again if they differ. A voter that meets a damaged
 * table gives no hash, and so does not count. A voter that differs from the majority both times is
 * quarantined, so a good majority always remains. If no majority agrees, the scrub only logs.
 * During an upgrade, it holds the upgrade and quarantines nothing.
 *
 * A lone voter has nothing to compare, but reading its rows verifies their checksums, which a check
 * of its tables does not. It may hold a whole database, so it gets no deadline and no long snapshot.
 *
 * CockroachDB's consistency checker hashes at a log index. We hash at an MVCC timestamp, so the
 * hashes cover only the values that are visible then.
 */
export class RangeScrubber {
  readonly counts = { diverged: 0 }
  readonly #deps: OperationDeps
  readonly #hasher: ReplicaHasher
  readonly #dueMs = new Map<RangeId, number>()
  readonly #sweeps = new SweepSchedule()
  readonly #scrubbing = new SingleFlight<RangeHashes>()

  constructor(deps: OperationDeps) {
    this.#deps = deps
    const { rpc, replicas } = deps
    this.#hasher = new ReplicaHasher(deps)
    rpc.handle(HASH, (request) => this.#hasher.hash(request))
    rpc.handle(QUARANTINE, ({ rangeId, replicaId }) => replicas.quarantine.add(rangeId, replicaId, 'diverged'))
  }

  onRound(): void {
    if (!this.#sweeps.isDue(this.#deps.replicas.size)) return
    const rangeId = this.#nextDue()
    if (rangeId === undefined || this.#scrubbing.isRunning) return
    const { clock, logger, scrubMs } = this.#deps
    this.#dueMs.set(rangeId, clock.now() + scrubMs)
    this.#scrubbing
      .run(() => this.compare(rangeId))
      .catch((error) => logger.debug('range-not-scrubbed', { rangeId, error: String(error) }))
  }

  /** Rejects with `NOT_FOUND`, or with `UNAVAILABLE` if it finds no replica or snapshot. */
  async compare(rangeId: RangeId): Promise<RangeHashes> {
    const first = await this.#hashVoters(rangeId)
    const suspects = outliers(first).map(({ replicaId }) => replicaId)
    const voters = areDifferent(first) ? await this.#hashVoters(rangeId) : first
    if (areDifferent(voters)) {
      this.counts.diverged++
      this.#deps.logger.error('replicas-diverged', { rangeId, hashes: voters.map(describe) })
      const trustsMajority = await this.#deps.onDivergence(rangeId)
      for (const member of outliers(voters)) {
        if (trustsMajority && suspects.includes(member.replicaId)) await this.#quarantine(rangeId, member)
      }
    }
    const indexes = voters.flatMap(({ hash }) => hash?.appliedIndex ?? [])
    return {
      rangeId,
      index: indexes.length === 0 ? 0 : Math.min(...indexes),
      replicas: voters.map(({ member: { nodeId }, hash }) => {
        return { nodeId, appliedIndex: hash?.appliedIndex ?? 0, hash: hash?.hash ?? null }
      }),
    }
  }

  /** Picks the most overdue range, so that a backlog starves no range. */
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

  async #hashVoters(rangeId: RangeId): Promise<VoterHash[]> {
    const { finder, snapshots, nodeId } = this.#deps
    const descriptor = await finder.require(rangeId)
    const members = descriptor.replicas.filter(({ type }) => type !== 'learner')
    const hashAll = (at?: Version): Promise<VoterHash[]> =>
      Promise.all(members.map(async (member) => ({ member, hash: await this.#tryHash(descriptor, member, at) })))
    if (members.every((member) => member.nodeId === nodeId)) return hashAll()
    const spans = [descriptor]
    const at = await openSnapshot(this.#deps, spans)
    try {
      return await hashAll(at)
    } finally {
      snapshots.close(at, false, spans)
    }
  }

  async #tryHash(
    { rangeId, epoch }: Descriptor,
    member: ReplicaDescriptor,
    at: Version | undefined,
  ): Promise<ReplicaHash | undefined> {
    const { rpc, logger } = this.#deps
    const { nodeId, replicaId } = member
    try {
      const request = { rangeId, replicaId, version: epoch.version }
      return await (at === undefined ? this.#hasher.hash(request) : rpc.call(nodeId, HASH, { at, ...request }))
    } catch (error) {
      if (!(error instanceof CordilleraError)) throw error
      logger.debug('replica-not-hashed', { rangeId, replicaId, nodeId, detail: error.message })
      return undefined
    }
  }

  async #quarantine(rangeId: RangeId, { replicaId, nodeId }: ReplicaDescriptor): Promise<void> {
    try {
      await this.#deps.rpc.call(nodeId, QUARANTINE, { rangeId, replicaId })
    } catch (error) {
      if (!(error instanceof CordilleraError)) throw error
      this.#deps.logger.error('replica-not-quarantined', { rangeId, replicaId, nodeId, detail: error.message })
    }
  }
}

function describe({ member, hash }: VoterHash): string {
  return `${member.replicaId}@${member.nodeId} ${hash?.hash.slice(0, 16) ?? '-'}`
}

function areDifferent(voters: readonly VoterHash[]): boolean {
  return new Set(voters.flatMap(({ hash }) => hash?.hash ?? [])).size > 1
}

/** Voters that differ from a majority of all voters. Empty in a joint configuration. */
export function outliers(voters: readonly VoterHash[]): ReplicaDescriptor[] {
  if (voters.some(({ member }) => member.type !== 'voter')) return []
  const counts = new Map<string, number>()
  for (const { hash } of voters) if (hash !== undefined) counts.set(hash.hash, (counts.get(hash.hash) ?? 0) + 1)
  const [agreed] = [...counts].find(([, count]) => count * 2 > voters.length) ?? []
  if (agreed === undefined) return []
  return voters.flatMap(({ member, hash }) => (hash !== undefined && hash.hash !== agreed ? [member] : []))
}
