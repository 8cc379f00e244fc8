import { type Done, type Key, type NodeId, SILENT_LEADER_MS, type Timer } from '@cordillera/base'
import type { Descriptor, VersionedValue } from '@cordillera/ranges'
import type { RangeReply } from '@cordillera/rpc'
import { countSent } from '../router-stats.js'
import type { RequestDispatcher, RequestDispatcherDeps } from './request-dispatcher.js'

interface StaleReadDispatcherDeps
  extends Pick<RequestDispatcherDeps, 'ranges' | 'clock' | 'limits' | 'stats' | 'admission'> {
  readonly dispatcher: RequestDispatcher
  readonly distanceTo?: (node: NodeId) => number
}

interface Read {
  readonly key: Key
  readonly deadlineMs: number
  readonly done: Done<VersionedValue | undefined>
}

/** The reads of one turn that have the same range and bound. */
interface StaleBatch {
  readonly range: Descriptor
  readonly staleMs: number
  readonly reads: Read[]
  bytes: number
  timer: Timer | undefined
  /** The node that was asked, or 0. */
  node: NodeId
}

/**
 * How long the local replica gets to read one key from its disk. Even a spinning disk needs far
 * less, so after this another replica is likely to be faster.
 */
const LOCAL_READ_MS = 100

/**
 * Sends admitted reads to the nearest replica, which may answer them in parts. If it stops
 * answering, the rest become ordinary reads, so retries and deadlines remain the dispatcher's job.
 */
export class StaleReadDispatcher {
  readonly #deps: StaleReadDispatcherDeps
  readonly #open = new Map<Descriptor, StaleBatch>()
  readonly #unfinished = new Set<StaleBatch>()

  constructor(deps: StaleReadDispatcherDeps) {
    this.#deps = deps
  }

  add(read: Read, staleMs: number): void {
    const { ranges, limits } = this.#deps
    const range = ranges.cache.find(read.key)
    if (range === undefined) {
      this.#readFromLeader(read)
      return
    }
    const open = this.#open.get(range)
    const fits =
      open?.staleMs === staleMs &&
      open.reads.length < limits.requestOperationsMax &&
      open.bytes + read.key.length <= limits.requestBytesMax
    const batch = fits ? open : this.#begin(range, staleMs)
    batch.reads.push(read)
    batch.bytes += read.key.length
  }

  /** Hands all reads to the dispatcher, which must be closed next. */
  close(): void {
    for (const batch of this.#unfinished) this.#finish(batch)
  }

  #begin(range: Descriptor, staleMs: number): StaleBatch {
    const batch: StaleBatch = { range, staleMs, reads: [], bytes: 0, timer: undefined, node: 0 }
    this.#open.set(range, batch)
    this.#unfinished.add(batch)
    this.#deps.clock.defer(() => this.#send(batch))
    return batch
  }

  #send(batch: StaleBatch, waitMsMax = SILENT_LEADER_MS): void {
    const { ranges, clock, stats } = this.#deps
    const { range, staleMs, reads } = batch
    this.#open.delete(range)
    if (!this.#unfinished.has(batch)) return
    const node = this.#nearest(range)
    batch.node = node
    const { rangeId, epoch } = range
    const keys = reads.map(({ key }) => key)
    const request = {
      staleMs,
      kind: 'read',
      rangeId,
      epochVersion: epoch.version,
      at: 0,
      byFollower: true,
      keys,
    } as const
    if (node !== 0 && ranges.rangeSender.send(node, request, (reply) => this.#finish(batch, reply))) {
      countSent(stats, 'read')
    } else this.#finish(batch)
    if (!this.#unfinished.has(batch)) return
    // Leave half of the time for the leader.
    const leftMs = Math.max(0, Math.min(...reads.map(({ deadlineMs }) => deadlineMs)) - clock.now())
    this.#awaitReply(batch, waitMsMax, leftMs / 2)
  }

  /** While the link is full, the leader's reply would only compete with the one that is on its way. */
  #awaitReply(batch: StaleBatch, waitMs: number, leftMs: number): void {
    const { ranges, clock } = this.#deps
    batch.timer = clock.after(Math.min(waitMs, leftMs), () => {
      if (leftMs > waitMs && ranges.rangeSender.isBackedUp?.(batch.node))
        this.#awaitReply(batch, waitMs, leftMs - waitMs)
      else this.#finish(batch)
    })
  }

  /** Prefers this node, then the nearest one, then the leader. Returns 0 if none is up. */
  #nearest({ rangeId, replicas }: Descriptor): NodeId {
    const { ranges, distanceTo } = this.#deps
    let best: NodeId = 0
    let bestDistance = Number.POSITIVE_INFINITY
    for (const { nodeId, type } of replicas) {
      if (type === 'learner') continue
      if (nodeId === ranges.rangeSender.self) return nodeId
      if (!ranges.rangeSender.isUp(nodeId)) continue
      const distance = distanceTo?.(nodeId) ?? 0
      if (distance < bestDistance || (distance === bestDistance && nodeId === ranges.leaderOf(rangeId))) {
        best = nodeId
        bestDistance = distance
      }
    }
    return best
  }

  #finish(batch: StaleBatch, reply?: RangeReply): void {
    if (!this.#unfinished.delete(batch)) return
    batch.timer?.cancel()
    const values = reply?.kind === 'values' ? reply.values : []
    const mayRetry = values.length === 0 && batch.reads.length > 1 && batch.node === this.#deps.ranges.rangeSender.self
    for (const read of batch.reads.slice(values.length)) {
      if (values.length > 0) this.add(read, batch.staleMs)
      else if (mayRetry) this.#retryAlone(batch, read)
      else this.#readFromLeader(read)
    }
    if (reply?.kind === 'refused') this.#deps.ranges.learn(reply.descriptors)
    this.#deps.admission.onAnswered(values.length)
    for (let row = 0; row < values.length; row++) batch.reads[row]!.done(undefined, values[row])
  }

  /** One key with a TTL or an intent needs the leader. The others must not fail along with it. */
  #retryAlone({ range, staleMs }: StaleBatch, read: Read): void {
    const batch: StaleBatch = { range, staleMs, reads: [read], bytes: 0, timer: undefined, node: 0 }
    this.#unfinished.add(batch)
    this.#send(batch, LOCAL_READ_MS)
  }

  #readFromLeader({ key, deadlineMs, done }: Read): void {
    this.#deps.dispatcher.get(key, deadlineMs, done)
  }
}
