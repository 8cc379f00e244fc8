import {
  CordilleraError,
  Deferred,
  type LogIndex,
  logInternalError,
  type NodeId,
  type ReplicaId,
  sleep,
  TokenBucket,
  waitAtMost,
} from '@cordillera/base'
import type { SnapshotCredit, SnapshotEnded, SnapshotMessage } from '@cordillera/rpc'
import { isReadFailure, type OutgoingSnapshot } from '@cordillera/storage'
import type { StoreContext } from '../context.js'
import type { Replica } from '../replica.js'
import { IDLE_TIMEOUT_MS, OFFER_MS } from './snapshot-timeouts.js'

interface Stream {
  readonly id: number
  readonly replica: Replica
  readonly peer: ReplicaId
  readonly node: NodeId
  /** An estimate of the range's size. */
  bytes: number
  sentBytes: number
  /** When it last got further than all earlier streams to the peer, or had a reason to wait. */
  advancedAt?: number
  credits: number
  /** Undefined until the first credit. */
  opening?: Promise<OutgoingSnapshot>
  /** A lower bound on the snapshot's index, or 0 before it is opened. */
  index: LogIndex
  isPumping?: boolean
  /** When the sender began to read the next chunk, if it is doing so in a repeated attempt. */
  readingSince?: number | undefined
  isOver?: boolean
  /** Time of the last reply or offer. */
  heardAt: number
  /** Ends the wait for the rate limit, if a chunk is waiting. */
  release?: (() => void) | undefined
}

interface Follower {
  readonly replica: Replica
  readonly index: LogIndex
  /** The entries that it lacked at the last check. */
  readonly lag: number
  readonly until: number
}

/**
 * Once an attempt has failed, the sender keeps the receiver waiting this long while it reads one
 * chunk. The first and the last verify all tables of the range, which can outlast the receiver's
 * timeout every time. The limit keeps a stalled disk from blocking the receiver's other snapshots.
 */
const READ_MS_MAX = 180_000
/**
 * How long the entries after an installed snapshot are kept for a receiver that gains no ground.
 * They pin the log, but without them it needs another snapshot.
 */
const FOLLOW_MS = 30_000
/** A stream counts as advancing for this long after a chunk or an empty credit. */
const ADVANCING_MS = 2 * OFFER_MS
/**
 * After this many attempts, waiting no longer counts as progress. One or two failures may be
 * chance, but a snapshot that always fails must not look alive.
 */
const ATTEMPTS_MAX = 3
/** A link does not say when it has room for a chunk again, so the sender polls. */
const FULL_LINK_POLL_MS = 20
/** With fewer voters, a range cannot lose one. */
const SAFE_VOTERS_MIN = 3
/** A lower cap applies only to moves, or it could leave ranges short of replicas for hours. */
export const REPAIR_BYTES_PER_SEC_MIN = 32 << 20

/**
 * Streams snapshots to peers that cannot catch up from the log, one stream per peer.
 *
 * The sender repeats its offer until it may send a chunk, and only then opens the snapshot.
 * While a chunk waits for the disk, the rate limit or the link, the offer doubles as a keep-alive.
 * However the stream ends, Raft goes back to probing the peer.
 */
export class SnapshotSender {
  readonly #shared: StoreContext
  readonly #rate: TokenBucket
  /** Moves wait for this limit as well. */
  readonly #moveRate = new TokenBucket(Number.POSITIVE_INFINITY)
  #votersWanted = SAFE_VOTERS_MIN
  readonly #streams = new Map<number, Stream>()
  /** Peers that have recently installed a snapshot and are catching up from the log. */
  readonly #following = new Map<ReplicaId, Follower>()
  /** The most that one stream has sent, so that a copy that keeps restarting shows no progress. */
  readonly #furthest = new WeakMap<Replica, { peer: ReplicaId; sentBytes: number; attempts: number }>()
  #lastId = 0

  constructor(shared: StoreContext, rate: TokenBucket) {
    this.#shared = shared
    this.#rate = rate
  }

  limitMoves(bytesPerSec: number, votersWanted: number): void {
    this.#moveRate.bytesPerSec = bytesPerSec
    this.#votersWanted = votersWanted
  }

  send(replica: Replica, peer: ReplicaId): void {
    for (const stream of this.#streams.values()) if (stream.replica === replica && stream.peer === peer) return
    const node = replica.nodeOf(peer)
    const id = ++this.#lastId
    const stream: Stream = { id, replica, peer, node, bytes: 0, sentBytes: 0, credits: 0, index: 0, heardAt: 0 }
    this.#streams.set(stream.id, stream)
    void this.#begin(stream)
  }

  onMessage(from: NodeId, message: SnapshotCredit | SnapshotEnded): void {
    const stream = this.#streams.get(message.streamId)
    if (stream === undefined || stream.node !== from) {
      const { streamId } = message
      if (message.kind === 'snapshot-credit')
        this.#shared.links.sendSnapshot(from, { kind: 'snapshot-cancelled', streamId })
      return
    }
    stream.heardAt = this.#shared.clock.now()
    if (message.kind === 'snapshot-credit') {
      stream.credits += message.chunks
      if (message.chunks > 0) void this.#pump(stream)
      else if (this.#mayWait(stream)) stream.advancedAt = stream.heardAt
      return
    }
    const { logger, counts } = this.#shared
    const { rangeId } = stream.replica.descriptor
    if (message.outcome === 'installed') {
      counts.snapshotsSent++
      const { replica, index } = stream
      this.#following.set(stream.peer, {
        replica,
        index,
        lag: replica.core.lastIndex - index,
        until: stream.heardAt + FOLLOW_MS,
      })
    }
    logger.info('snapshot-sent', { rangeId, peer: stream.peer, outcome: message.outcome })
    this.#end(stream)
  }

  onLinkDown(node: NodeId): void {
    for (const stream of [...this.#streams.values()]) if (stream.node === node) this.#end(stream)
  }

  onTick(): void {
    const now = this.#shared.clock.now()
    for (const [peer, follower] of this.#following) if (now >= follower.until) this.#checkProgress(peer, follower)
    for (const stream of [...this.#streams.values()]) {
      const idleMs = now - stream.heardAt
      if (stream.opening === undefined) {
        // A stream that waits for its turn holds no resources, so it never times out.
        if (idleMs >= OFFER_MS) this.#repeatOffer(stream)
      } else if (this.#isHeldUp(stream)) {
        if (idleMs >= OFFER_MS) this.#offer(stream)
      } else if (idleMs >= IDLE_TIMEOUT_MS) this.#cancel(stream)
    }
  }

  /** True if the replica's snapshot for the node advances, or waits for a busy node or link. */
  isSending(replica: Replica, node: NodeId): boolean {
    const sinceMs = this.#shared.clock.now() - ADVANCING_MS
    const isAdvancing = ({ advancedAt = sinceMs }: Stream): boolean => advancedAt > sinceMs
    const isHeldUp = (one: Stream): boolean => this.#isHeldUp(one) && this.#mayWait(one)
    return [...this.#streams.values()].some(
      (one) => one.replica === replica && one.node === node && (isAdvancing(one) || isHeldUp(one)),
    )
  }

  sentBytes(replica: Replica, node: NodeId): number | undefined {
    return [...this.#streams.values()].find((one) => one.replica === replica && one.node === node)?.sentBytes
  }

  /** Receivers of this replica's snapshots still need the entries after the returned index. */
  pinnedIndex(replica: Replica): LogIndex | undefined {
    let least: LogIndex | undefined
    for (const stream of this.#streams.values()) {
      if (stream.replica === replica && stream.index > 0) least = Math.min(least ?? stream.index, stream.index)
    }
    for (const [peer, { replica: follows, index }] of this.#following) {
      if (follows !== replica) continue
      const matchIndex = Math.max(index, replica.core.progressOf(peer)?.matchIndex ?? 0)
      least = Math.min(least ?? matchIndex, matchIndex)
    }
    return least
  }

  forget(replica: Replica): void {
    for (const stream of [...this.#streams.values()]) if (stream.replica === replica) this.#cancel(stream)
  }

  close(): void {
    for (const stream of [...this.#streams.values()]) this.#end(stream)
  }

  #isHeldUp({ readingSince, release, node, id }: Stream): boolean {
    const { clock, links } = this.#shared
    if (readingSince !== undefined && clock.now() - readingSince < READ_MS_MAX) return true
    return release !== undefined || links.isWaiting?.(node, 'chunks', id) === true
  }

  #mayWait({ replica, peer }: Stream): boolean {
    const furthest = this.#furthest.get(replica)
    return furthest?.peer !== peer || furthest.attempts <= ATTEMPTS_MAX
  }

  #checkProgress(peer: ReplicaId, { replica, index, lag: lagBefore, until }: Follower): void {
    const lag = replica.core.lastIndex - (replica.core.progressOf(peer)?.matchIndex ?? 0)
    if (lag > 0 && lag < lagBefore) this.#following.set(peer, { replica, index, lag, until: until + FOLLOW_MS })
    else this.#following.delete(peer)
  }

  async #begin(stream: Stream): Promise<void> {
    // The size is only an estimate. Reading the snapshot reports a failure that lasts.
    stream.bytes = await this.#shared.stateStore.sizes.uncompressedBytes(stream.replica.descriptor).catch(() => 0)
    if (!stream.isOver && !this.#offer(stream)) this.#end(stream)
  }

  #repeatOffer(stream: Stream): void {
    const isQueued = stream.advancedAt === stream.heardAt
    stream.heardAt = this.#shared.clock.now()
    if (!stream.replica.descriptor.replicas.some(({ replicaId }) => replicaId === stream.peer)) this.#cancel(stream)
    // A silent receiver may lack the disk space, and the range may have shrunk since its estimate.
    else if (!isQueued) void this.#begin(stream)
    else if (!this.#offer(stream)) this.#end(stream)
  }

  #offer(stream: Stream): boolean {
    const { id: streamId, replica, peer: to, node, bytes } = stream
    stream.heardAt = this.#shared.clock.now()
    const { descriptor, replicaId: from } = replica
    const { rangeId, start, end } = descriptor
    const offer = { kind: 'snapshot-offer', streamId, rangeId, from, to, span: { start, end }, bytes } as const
    return node !== 0 && this.#shared.links.sendSnapshot(node, { isRepair: this.#isRepair(stream), ...offer })
  }

  /** False for a move: the range has enough voters on other nodes, and all are connected. */
  #isRepair({ replica, node }: Stream): boolean {
    const { links, nodeId: self } = this.#shared
    const voters = replica.descriptor.replicas.filter(({ type }) => type !== 'learner')
    const isMissing = (nodeId: NodeId): boolean => nodeId === node || !(nodeId === self || links.isUp(nodeId))
    return (
      voters.length < Math.min(SAFE_VOTERS_MIN, this.#votersWanted) || voters.some(({ nodeId }) => isMissing(nodeId))
    )
  }

  async #pump(stream: Stream): Promise<void> {
    if (stream.isPumping) return
    stream.isPumping = true
    try {
      if (stream.opening === undefined) {
        const earlier = this.#furthest.get(stream.replica)
        if (earlier?.peer === stream.peer) earlier.attempts++
        else this.#furthest.set(stream.replica, { peer: stream.peer, sentBytes: 0, attempts: 1 })
        // Pin the log now. The snapshot will be at or after this index.
        stream.index = stream.replica.state.flushedIndex
        stream.opening = this.#shared.stateStore.snapshots.open(stream.replica.state, {
          isBackground: !this.#isRepair(stream),
        })
      }
      const snapshot = await this.#whileReading(stream, stream.opening)
      stream.index = snapshot.head.index
      while (stream.credits > 0 && !stream.isOver) {
        const priority = this.#isRepair(stream) ? 'repair' : 'normal'
        const reading = this.#shared.stateStore.background.run(priority, () => snapshot.next())
        const chunk = await this.#whileReading(stream, reading)
        if (chunk === undefined) return
        await this.#hold(stream, chunk.length)
        await this.#deliver(stream, { kind: 'snapshot-chunk', streamId: stream.id, chunk })
        stream.credits--
      }
    } catch (error) {
      if (stream.isOver) return
      this.#cancel(stream)
      // Ignore a closed state or a replaced replica. A failed state reports itself.
      if (!(error instanceof CordilleraError)) logInternalError(this.#shared.logger, error, { task: 'send-snapshot' })
      else if (isReadFailure(error)) stream.replica.onUnreadable(error)
    } finally {
      stream.isPumping = false
    }
  }

  async #whileReading<T>(stream: Stream, reading: Promise<T>): Promise<T> {
    const furthest = this.#furthest.get(stream.replica)
    if (furthest?.peer === stream.peer && furthest.attempts > 1) stream.readingSince = this.#shared.clock.now()
    const result = await reading
    stream.readingSince = undefined
    return result
  }

  async #hold(stream: Stream, bytes: number): Promise<void> {
    const { clock } = this.#shared
    const moveDelayMs = this.#isRepair(stream) ? 0 : this.#moveRate.claim(bytes, clock.now())
    const delayMs = Math.max(moveDelayMs, this.#rate.claim(bytes, clock.now()))
    if (delayMs === 0 || stream.isOver) return
    const released = new Deferred()
    stream.release = released.resolve
    await waitAtMost(clock, delayMs, released.promise)
    stream.release = undefined
    stream.heardAt = clock.now()
  }

  /** Waits until the link has room. */
  async #deliver(stream: Stream, message: SnapshotMessage & { readonly chunk: Uint8Array }): Promise<void> {
    const { links, clock, counts } = this.#shared
    while (!stream.isOver) {
      if (links.sendSnapshot(stream.node, message)) {
        counts.snapshotBytesSent += message.chunk.length
        this.#onSent(stream, message.chunk.length)
        return
      }
      await sleep(clock, FULL_LINK_POLL_MS)
    }
  }

  #onSent(stream: Stream, bytes: number): void {
    stream.sentBytes += bytes
    const { replica, peer, sentBytes } = stream
    const furthest = this.#furthest.get(replica)
    if (furthest?.peer === peer && furthest.sentBytes >= sentBytes) return
    if (furthest?.peer === peer) furthest.sentBytes = sentBytes
    stream.advancedAt = this.#shared.clock.now()
  }

  #cancel(stream: Stream): void {
    this.#shared.links.sendSnapshot(stream.node, { kind: 'snapshot-cancelled', streamId: stream.id })
    this.#end(stream)
  }

  #end(stream: Stream): void {
    stream.isOver = true
    stream.release?.()
    this.#streams.delete(stream.id)
    stream.opening?.then((snapshot) => snapshot.close()).catch(() => undefined)
    stream.replica.onSnapshotEnded(stream.peer)
  }
}
