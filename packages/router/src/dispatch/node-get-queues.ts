import type { Clock, Done, Key, Logger, NodeId, Timer } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import { DEFERRED, type RangeDirectory, type RangeReply, REQUEST_GAP_MS, replyBytes } from '@cordillera/rpc'
import { joiningCountMin, LATE_REPLY_MS, type RouterLimits } from '../limits.js'
import { countSent, type RouterStats } from '../router-stats.js'
import type { AdmissionController } from './admission-controller.js'
import { LARGE_REPLY_BYTES, type LargeValueKeys } from './large-value-keys.js'
import { PendingOperations } from './pending-operations.js'
import type { BatchRoute } from './range-batch.js'
import { recentReplyBytes, slotsFor } from './range-route.js'
import { RequestLaneBacklog, type UnfinishedRequest } from './request-lane-backlog.js'

type Found = VersionedValue | undefined

/**
 * How long a small batch waits for a slot while the router has many unanswered operations. A near
 * node that is late then probably lacks CPU time, and more requests would only slow it down.
 */
export const CROWDED_GAP_MS = 10 * REQUEST_GAP_MS

export interface NodeGetQueuesDeps {
  readonly ranges: RangeDirectory
  readonly clock: Clock
  readonly logger: Logger
  readonly limits: RouterLimits
  readonly stats: RouterStats
  readonly admission: Pick<AdmissionController, 'onAnswered' | 'onExpiredAnswered'>
  readonly largeValueKeys: LargeValueKeys
  /** Asks for a call of `flush` at the end of this turn. */
  scheduleFlush(): void
  /** Puts a get into a lane of its range, which retries it until its deadline. */
  handOver(key: Key, deadlineMs: number, done: Done<Found>, lane?: 'large'): void
  /** Asked about a node that is slow to reply. True if the route must look for another leader. */
  hasLostLeader(route: BatchRoute, node: NodeId): boolean
}

/**
 * Sends the gets of all ranges that a node leads as one request.
 *
 * It never fails a get, and never looks for a leader. It hands a get over to its range's own queue
 * if the node defers it, refuses the request or no longer leads, and when its deadline has passed.
 * That is the lane of snapshot reads, which has the retries and the errors. A get starts there if
 * its leader is unknown, its range is the system range, or its value was large before.
 *
 * A range with a lost or slow quorum can delay the gets of other ranges by about 10 ms, or 50 ms
 * if the router is busy. With large replies it blocks the queue for up to two ticks, until the node
 * defers its gets.
 */
export class NodeGetQueues {
  /** The requests that wait or are in flight, oldest first. */
  readonly unfinished = new Set<NodeGetBatch>()
  readonly #deps: NodeGetQueuesDeps
  readonly #ofNode = new Map<NodeId, NodeGetQueue>()
  /** Near ranges must not wait for the quorum of a distant one, so that has a queue to itself. */
  readonly #ofDistantRange = new WeakMap<BatchRoute, NodeGetQueue>()
  /** The queues to visit at the end of this turn. */
  #awake: NodeGetQueue[] = []
  #nextBatchId = 1

  constructor(deps: NodeGetQueuesDeps) {
    this.#deps = deps
  }

  /** The route must have a settled leader. */
  add(route: BatchRoute, key: Key, deadlineMs: number, done: Done<Found>): void {
    const { limits, stats, clock } = this.#deps
    const queue = this.#queueOf(route)
    let batch = queue.open
    if (
      batch === undefined ||
      batch.count >= limits.requestOperationsMax ||
      batch.bytes + key.length > limits.requestBytesMax
    ) {
      batch = new NodeGetBatch(queue, this.#nextBatchId++, clock.now(), this.#deps.logger)
      queue.open = batch
      queue.waiting.push(batch)
      this.unfinished.add(batch)
    }
    batch.add(key, key.length, deadlineMs, done)
    batch.routes.push(route)
    stats.operationBytesWaiting += key.length
    this.#wake(queue)
  }

  /** The route must have a settled leader. */
  loadOf(route: BatchRoute): RequestLaneBacklog {
    return this.#queueOf(route).load
  }

  /** Hands over the gets that are overdue, and those whose leader is gone. Infinity takes all. */
  sweep(nowMs: number): void {
    const { ranges, handOver, hasLostLeader } = this.#deps
    for (const batch of [...this.unfinished]) {
      const isSlow = nowMs - batch.queuedAtMs >= ranges.silentMs(0)
      if (!isSlow && batch.deadlineMinMs > nowMs) continue
      const { node } = batch.queue
      if (batch.live > 0) {
        batch.takeWhere(
          (row, deadlineMs) => deadlineMs <= nowMs || (isSlow && hasLostLeader(batch.routes[row]!, node)),
          (key, deadlineMs, done) => handOver(key, deadlineMs, done),
        )
        if (batch.live > 0) continue
        batch.deadlineMinMs = nowMs + LATE_REPLY_MS
      }
      // The node still works on expired gets, so they keep their slot, and admission counts them.
      const isAtLeader = batch.routes.some(({ isCurrent, leader }) => isCurrent && leader.settledNode === node)
      const isAwaited = batch.state === 'in-flight' && batch.deadlineMinMs > nowMs && isAtLeader
      if (!isAwaited) this.#abandon(batch)
    }
  }

  #queueOf(route: BatchRoute): NodeGetQueue {
    const node = route.leader.settledNode
    const isDistant = this.#deps.ranges.extraRequests(route.rangeId) > 0
    const known = isDistant ? this.#ofDistantRange.get(route) : this.#ofNode.get(node)
    if (known?.node === node) return known
    const queue = new NodeGetQueue(node, isDistant)
    if (isDistant) this.#ofDistantRange.set(route, queue)
    else this.#ofNode.set(node, queue)
    return queue
  }

  // --- sending ---

  #wake(queue: NodeGetQueue): void {
    if (queue.isAwake || queue.waiting.length === 0) return
    queue.isAwake = true
    this.#awake.push(queue)
    this.#deps.scheduleFlush()
  }

  flush(): void {
    const queues = this.#awake
    this.#awake = []
    for (const queue of queues) {
      queue.isAwake = false
      while (queue.waiting.length > 0 && this.#maySendNow(queue)) this.#send(queue.waiting.shift()!)
    }
  }

  /**
   * A queue has the slots of a range's lane. Beyond them, it sends a request every
   * `REQUEST_GAP_MS`, as long as the replies are small. So requests that wait for a lost range
   * cannot block it. They give up their slots once a later request has its reply, or they would
   * keep the queue at that pace.
   */
  #maySendNow(queue: NodeGetQueue): boolean {
    const { limits, stats, clock } = this.#deps
    const { open, waiting, inFlight } = queue
    const isSmall = open === waiting[0] && open!.count < joiningCountMin(stats.operationsWaiting, limits)
    if (inFlight >= slotsFor(queue.replyBytes, limits.requestsInFlightMax, Number.POSITIVE_INFINITY)) return false
    const slotsTaken = Math.min(inFlight, queue.lastSent - queue.newestReplied)
    if (slotsTaken < (isSmall ? 1 : limits.requestsInFlightMax)) return true
    const gapMs = isSmall && !queue.isDistant ? CROWDED_GAP_MS : REQUEST_GAP_MS
    const waitMs = queue.sentAtMs + gapMs - clock.now()
    if (waitMs <= 0) return true
    // The timer outlives this batch, and the next one may be due sooner.
    queue.gapTimer ??= clock.after(Math.min(waitMs, REQUEST_GAP_MS), () => {
      queue.gapTimer = undefined
      this.#wake(queue)
    })
    return false
  }

  #send(batch: NodeGetBatch): void {
    const { ranges, clock, stats } = this.#deps
    const { queue } = batch
    if (queue.open === batch) queue.open = undefined
    if (batch.live < batch.count) batch.dropAnswered()
    batch.state = 'in-flight'
    queue.inFlight++
    queue.sentAtMs = clock.now()
    batch.requestNumber = ++queue.lastSent
    const rangeIds = batch.routes.map(({ rangeId }) => rangeId)
    const request = { kind: 'gets', rangeId: rangeIds[0]!, rangeIds, keys: batch.items } as const
    const isSent = ranges.rangeSender.send(queue.node, request, (reply) => this.#onReply(batch, reply))
    if (isSent) countSent(stats, 'read')
    else this.#onReply(batch, undefined)
  }

  // --- replies ---

  #onReply(batch: NodeGetBatch, reply: RangeReply | undefined): void {
    if (batch.state !== 'in-flight') return
    const { queue } = batch
    queue.inFlight--
    queue.newestReplied = Math.max(queue.newestReplied, batch.requestNumber)
    const isAnswer = reply?.kind === 'values' && reply.values.length > 0 && reply.values.length <= batch.count
    if (isAnswer) this.#answer(batch, reply.values, replyBytes(reply))
    else {
      this.#finish(batch)
      batch.takeOperations((key, deadlineMs, done) => this.#deps.handOver(key, deadlineMs, done))
    }
    this.#wake(queue)
  }

  #answer(batch: NodeGetBatch, values: readonly Found[], bytes: number): void {
    const { clock, admission, largeValueKeys, handOver } = this.#deps
    const { queue } = batch
    const nowMs = clock.now()
    queue.replyBytes = recentReplyBytes(queue.replyBytes, bytes)
    queue.load.replyBytes = bytes
    largeValueKeys.onRead(batch.items, values, false)
    // Deferred gets leave the batch too, but their work is still to come.
    const expired = batch.count - batch.live
    batch.takeMarked(values, DEFERRED, (key, deadlineMs, done, row) => {
      batch.routes[row]!.deferredAtMs = nowMs
      handOver(key, deadlineMs, done)
    })
    queue.load.onAnswered(batch, values.length, nowMs)
    if (values.length < batch.count) {
      batch.state = 'answering'
      admission.onAnswered(batch.answer(values))
      this.#requestRest(batch, bytes)
    } else {
      // Free the capacity first, because callbacks often start new operations.
      this.#finish(batch)
      admission.onAnswered(batch.live)
      admission.onExpiredAnswered(expired)
      batch.answer(values)
    }
  }

  #requestRest(batch: NodeGetBatch, repliedBytes: number): void {
    // The remaining values may be large too, and later gets must not wait for them all.
    if (repliedBytes > LARGE_REPLY_BYTES)
      batch.takeOperations((key, deadlineMs, done) => this.#deps.handOver(key, deadlineMs, done, 'large'))
    if (batch.live === 0) this.#finish(batch)
    else {
      batch.state = 'waiting'
      batch.queue.waiting.unshift(batch)
    }
  }

  /** Frees the place of a batch that has no get left. A late reply is ignored. */
  #abandon(batch: NodeGetBatch): void {
    const { queue, state } = batch
    if (state === 'in-flight') queue.inFlight--
    else if (state === 'waiting') queue.waiting.splice(queue.waiting.indexOf(batch), 1)
    if (queue.open === batch) queue.open = undefined
    this.#finish(batch)
    this.#wake(queue)
  }

  #finish(batch: NodeGetBatch): void {
    batch.state = 'finished'
    if (this.unfinished.delete(batch)) this.#deps.stats.operationBytesWaiting -= batch.bytes
  }
}

/** The gets that wait for one node. */
class NodeGetQueue {
  readonly waiting: NodeGetBatch[] = []
  readonly load = new RequestLaneBacklog('point')
  /** The last waiting batch, if it was never sent. */
  open: NodeGetBatch | undefined = undefined
  inFlight = 0
  /** The number of the last request that was sent, and the highest one that has a reply. */
  lastSent = 0
  newestReplied = 0
  sentAtMs = 0
  /** The size of recent replies. */
  replyBytes = 0
  isAwake = false
  gapTimer: Timer | undefined = undefined

  constructor(
    readonly node: NodeId,
    readonly isDistant: boolean,
  ) {}
}

class NodeGetBatch extends PendingOperations<Key, Found> implements UnfinishedRequest {
  /** A batch is `answering` while the callbacks of a partial reply run. */
  state: 'waiting' | 'in-flight' | 'answering' | 'finished' = 'waiting'
  /** The route of each row. */
  routes: BatchRoute[] = []
  /** A queue numbers its requests as it sends them. */
  requestNumber = 0

  constructor(
    readonly queue: NodeGetQueue,
    readonly id: number,
    readonly queuedAtMs: number,
    logger: Logger,
  ) {
    super(logger)
  }

  get load(): RequestLaneBacklog {
    return this.queue.load
  }

  override dropAnswered(): void {
    this.routes = this.unanswered(this.routes)
    super.dropAnswered()
  }
}
