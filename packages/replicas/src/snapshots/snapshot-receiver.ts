import { CordilleraError, type NodeId, type RangeId, type ReplicaId } from '@cordillera/base'
import { isFrozen, type Span, spansOverlap } from '@cordillera/ranges'
import type { SnapshotCancelled, SnapshotChunk, SnapshotOffer, SnapshotOutcome } from '@cordillera/rpc'
import type { ReplicaState, SnapshotHead, StagedSnapshot } from '@cordillera/storage'
import type { StoreContext } from '../context.js'
import type { Replica } from '../replica.js'
import type { ReplicaLifecycle } from '../replica-lifecycle.js'
import type { ReplicaRegistry } from '../replica-registry.js'
import { ALIVE_MS } from './snapshot-timeouts.js'

interface Stream {
  /** 0 if the link was lost during installation. */
  node: NodeId
  readonly id: number
  readonly rangeId: RangeId
  readonly to: ReplicaId
  span: Span
  readonly bytes: number
  isRepair: boolean
  staged?: StagedSnapshot
  /** Chunks that the sender may still send. `owed` counts credits that are not sent yet. */
  credits: number
  owed: number
  /** Stages the chunks one after another. */
  work: Promise<void>
  phase: 'waiting' | 'receiving' | 'installing' | 'over'
  heardAt: number
}

/** A store receives one snapshot at a time. Waiting offers hold no resources. */
const STREAMS_MAX = 1
/**
 * One chunk travels while the other is written to disk. More would take more memory and more of the
 * link.
 */
const CREDITS = 2
/**
 * A silent sender loses its turn after this time. All other snapshots wait for it, so this is
 * shorter than the sender's timeout.
 */
const IDLE_TIMEOUT_MS = 20_000

/**
 * Receives snapshots for new and lagging replicas, one at a time.
 *
 * Each chunk is staged on disk before it earns the sender another credit. Only a complete snapshot
 * is installed. A newer offer for the same replica replaces an older one, unless that is already
 * being installed. Repairs go first, and lend their priority to the snapshot that they wait for.
 * Staging writes the data twice, but otherwise a lost link would leave the replica with nothing.
 */
export class SnapshotReceiver {
  readonly #shared: StoreContext
  readonly #registry: ReplicaRegistry
  readonly #lifecycle: ReplicaLifecycle
  readonly #streams = new Set<Stream>()
  /** Missing replicas that have asked for a snapshot, and have had no offer yet. */
  readonly #requested = new Set<ReplicaId>()
  /** The offers for missing replicas that got no answer, because the disk had no room. */
  readonly #ignored = new Map<ReplicaId, Pick<Stream, 'node' | 'id'>>()
  /** Replies that the link had no room for. */
  #unsent: { readonly node: NodeId; readonly streamId: number; readonly outcome: SnapshotOutcome }[] = []
  /** Whether the disk had room for the last offer. */
  #hasRoom = true

  constructor(shared: StoreContext, registry: ReplicaRegistry, lifecycle: ReplicaLifecycle) {
    this.#shared = shared
    this.#registry = registry
    this.#lifecycle = lifecycle
  }

  expects(replicaId: ReplicaId): boolean {
    return this.#of(replicaId) !== undefined
  }

  onRequested(replicaId: ReplicaId): void {
    this.#requested.add(replicaId)
  }

  onMessage(from: NodeId, message: SnapshotOffer | SnapshotChunk | SnapshotCancelled): void {
    if (message.kind === 'snapshot-offer') {
      this.#onOffer(from, message)
      return
    }
    const stream = [...this.#streams].find(({ node, id }) => node === from && id === message.streamId)
    if (stream === undefined) {
      if (message.kind === 'snapshot-chunk') this.#answer(from, message.streamId, 'failed')
      return
    }
    if (message.kind === 'snapshot-cancelled') {
      this.#giveUp(stream)
      return
    }
    this.#shared.counts.snapshotBytesReceived += message.chunk.length
    this.#onChunk(stream, message.chunk)
  }

  onLinkDown(node: NodeId): void {
    for (const stream of [...this.#streams]) {
      if (stream.node !== node) continue
      this.#giveUp(stream)
      stream.node = 0
    }
    this.#unsent = this.#unsent.filter((answer) => answer.node !== node)
  }

  onTick(): void {
    const now = this.#shared.clock.now()
    for (const stream of [...this.#streams]) {
      if (stream.phase === 'receiving' && stream.credits > 0 && now - stream.heardAt >= IDLE_TIMEOUT_MS) {
        this.#refuse(stream, 'failed')
      } else if (stream.owed > 0) {
        this.#tryGrant(stream, 0)
      } else if (stream.phase === 'installing' && now - stream.heardAt >= ALIVE_MS) {
        stream.heardAt = now
        this.#tryGrant(stream, 0)
      }
    }
    for (const { node, streamId, outcome } of this.#unsent.splice(0)) this.#answer(node, streamId, outcome)
    this.#beginNext()
  }

  close(): void {
    for (const stream of [...this.#streams]) this.#giveUp(stream)
  }

  /** A split has created the replica, so a waiting offer is no longer needed. */
  onCreated(replicaId: ReplicaId): void {
    const ignored = this.#ignored.get(replicaId)
    this.#ignored.delete(replicaId)
    if (ignored !== undefined) this.#answer(ignored.node, ignored.id, 'unwanted')
    const stream = this.#of(replicaId)
    if (stream?.phase === 'waiting') this.#refuse(stream, 'unwanted')
    else this.#beginNext()
  }

  #onOffer(node: NodeId, { streamId: id, rangeId, to, span, bytes, isRepair }: SnapshotOffer): void {
    const earlier = this.#of(to)
    if (earlier?.node === node && earlier.id === id) {
      // The sender repeats its offer while the stream or its next chunk has to wait.
      earlier.heardAt = this.#shared.clock.now()
      earlier.span = span
      earlier.isRepair = isRepair
      // An empty credit tells the sender that only other snapshots keep it waiting.
      const isQueued = earlier.phase === 'waiting' && [...this.#streams].some(({ phase }) => phase !== 'waiting')
      if (isQueued && !this.#isOccupied(earlier, span)) this.#tryGrant(earlier, 0)
      return
    }
    this.#ignored.delete(to)
    const isKnown = this.#registry.active.get(rangeId)?.replicaId === to
    // A split has created the replica since it asked. It would get no entries during the snapshot.
    const isOutdated = this.#requested.delete(to) && isKnown
    if (isOutdated || earlier?.phase === 'installing' || !(isKnown || this.#registry.mayCreate(rangeId, to))) {
      this.#answer(node, id, 'unwanted')
      return
    }
    if (earlier !== undefined) this.#refuse(earlier, 'unwanted')
    let offeredBytes = bytes
    for (const stream of this.#streams) offeredBytes += stream.bytes
    const hadRoom = this.#hasRoom
    this.#hasRoom = this.#shared.storeMonitor.hasRoomForRanges(offeredBytes)
    if (!this.#hasRoom) {
      // The sender repeats an unanswered offer every few seconds, but a refused one at once.
      if (hadRoom) this.#shared.logger.warn('snapshots-wait-for-disk-space', { rangeId, offeredBytes })
      if (!isKnown) this.#ignored.set(to, { node, id })
      return
    }
    const heardAt = this.#shared.clock.now()
    const work = Promise.resolve()
    const offered = { node, id, rangeId, to, span, bytes, isRepair }
    this.#streams.add({ ...offered, credits: 0, owed: 0, work, phase: 'waiting', heardAt })
    this.#beginNext()
  }

  #beginNext(): void {
    let free = STREAMS_MAX
    for (const { phase } of this.#streams) if (phase !== 'waiting') free--
    const streams = [...this.#streams].sort((a, b) => Number(b.isRepair) - Number(a.isRepair))
    for (const stream of streams) {
      if (free <= 0) break
      if (stream.phase !== 'waiting') continue
      if (this.#isOccupied(stream, stream.span)) {
        this.#shared.stateStore.replicaRecords.expediteRemovals()
        continue
      }
      if (!this.#tryGrant(stream, CREDITS)) continue
      free--
      stream.phase = 'receiving'
      stream.staged = this.#shared.stateStore.snapshots.stage(stream.to)
      stream.heardAt = this.#shared.clock.now()
    }
    if (streams[0]?.isRepair) {
      for (const { staged } of streams) if (staged !== undefined) staged.priority = 'repair'
    }
  }

  #onChunk(stream: Stream, chunk: Uint8Array): void {
    if (stream.phase !== 'receiving') return
    stream.heardAt = this.#shared.clock.now()
    if (stream.credits === 0) {
      this.#refuse(stream, 'failed')
      return
    }
    stream.credits--
    stream.work = stream.work.then(() => this.#stage(stream, chunk)).catch((error) => this.#onError(stream, error))
  }

  async #stage(stream: Stream, chunk: Uint8Array): Promise<void> {
    const { staged } = stream
    if (stream.phase !== 'receiving' || staged === undefined) return
    // The offer's size was an estimate. The file must not take the room that the log needs.
    if (!this.#shared.storeMonitor.hasRoomForRanges(0)) return this.#refuse(stream, 'failed')
    const isFirst = staged.head === undefined
    // Pay only for checking the chunk. Waiting for its write takes no time from requests.
    const startedAtMs = this.#shared.clock.now()
    await Promise.all([staged.add(chunk), this.#shared.stateStore.background.pay(staged.priority, startedAtMs)])
    if (!this.#isReceiving(stream)) return
    if (isFirst && !this.#isWanted(stream, staged.head!)) this.#refuse(stream, 'unwanted')
    else if (staged.isComplete) await this.#install(stream, staged)
    else this.#grant(stream)
  }

  /** A method, so that TypeScript does not narrow the phase across an `await`. */
  #isReceiving({ phase }: Stream): boolean {
    return phase === 'receiving'
  }

  #isWanted(stream: Stream, { descriptor, index }: SnapshotHead): boolean {
    const { rangeId, to } = stream
    const { nodeId } = this.#shared
    if (descriptor.rangeId !== rangeId) return false
    const replica = this.#registry.active.get(rangeId)
    if (this.#isOccupied(stream, descriptor)) return false
    if (replica !== undefined) {
      // A frozen replica has all its data and may be merged at any moment.
      const areBothFrozen = isFrozen(replica.descriptor) && isFrozen(descriptor)
      return replica.replicaId === to && index > replica.core.commitIndex && !areBothFrozen
    }
    if (!this.#hasLostNothing(to, descriptor)) return false
    // A snapshot from before the start of a kept log would reset it, and drop acknowledged entries.
    if (index < (this.#shared.log.groups.get(to)?.compactedIndex ?? 0)) return false
    if (!this.#registry.mayCreate(rangeId, to)) return false
    return descriptor.replicas.some((member) => member.replicaId === to && member.nodeId === nodeId)
  }

  /**
   * True if the missing replica cannot have lost a vote or an acknowledged entry. Log damage that
   * could not be traced to a group may have destroyed the log of a split's right half.
   */
  #hasLostNothing(to: ReplicaId, { replicas }: SnapshotHead['descriptor']): boolean {
    const { log } = this.#shared
    if (!log.hasUnattributedDamage || log.groups.has(to)) return true
    return replicas.some(({ replicaId, type }) => replicaId === to && type === 'learner')
  }

  /**
   * Whether another local replica overlaps the span, such as one that has yet to apply a split.
   * Ignores the replicas that the snapshot replaces: its target, a quarantined predecessor, and
   * neighbours that are frozen for a merge with it.
   */
  #isOccupied({ rangeId, to }: Stream, span: Span): boolean {
    const former = this.#registry.quarantined.get(rangeId)?.state
    for (const other of this.#shared.stateStore.replicas.values()) {
      const isOther = other.replicaId !== to && other !== former && !isFrozenFor(other, rangeId)
      if (isOther && spansOverlap(other.descriptor, span)) return true
    }
    // Snapshots that are being installed are not in the state yet.
    for (const { phase, staged } of this.#streams) {
      if (phase !== 'installing' || staged === undefined || staged.replicaId === to) continue
      if (spansOverlap(staged.head!.descriptor, span)) return true
    }
    return false
  }

  async #install(stream: Stream, staged: StagedSnapshot): Promise<void> {
    stream.phase = 'installing'
    const head = staged.head!
    const replica = this.#registry.active.get(stream.rangeId)
    const startedAt = this.#shared.clock.now()
    const isInstalled =
      replica === undefined
        ? await this.#installNew(stream, staged, head)
        : await this.#installIn(replica, staged, head)
    if (!isInstalled) {
      stream.phase = 'receiving'
      this.#refuse(stream, 'unwanted')
      return
    }
    this.#shared.counts.snapshotsInstalled++
    const ms = Math.round(this.#shared.clock.now() - startedAt)
    const { rangeId, to: replicaId, node: from } = stream
    this.#shared.logger.info('snapshot-installed', { rangeId, replicaId, from, index: head.index, ms })
    this.#answer(stream.node, stream.id, 'installed')
    this.#end(stream)
  }

  async #installIn(replica: Replica, staged: StagedSnapshot, { index, term }: SnapshotHead): Promise<boolean> {
    const { log } = this.#shared
    if (replica.replicaId !== staged.replicaId || !replica.tryBeginRestore(index, term)) return false
    // The snapshot's term must be durable before the snapshot is.
    await log.flush()
    if (replica.isClosed) return false
    const { isLost } = await this.#installAndMerge(staged)
    if (isLost) this.#lifecycle.quarantine.onSnapshotLost(replica)
    else replica.finishRestore()
    return !isLost
  }

  /** The same write removes the neighbours that have merged into the range. */
  async #installAndMerge(staged: StagedSnapshot): Promise<ReplicaState> {
    const { stateStore } = this.#shared
    const { descriptor } = staged.head!
    const merged = [...stateStore.replicas.values()].filter((one) => {
      return isFrozenFor(one, descriptor.rangeId) && spansOverlap(one.descriptor, descriptor)
    })
    for (const one of merged) this.#lifecycle.closeMerged(one, descriptor.rangeId)
    const installed = await stateStore.snapshots.install(staged, merged)
    for (const { replicaId } of merged) this.#lifecycle.removeLog(replicaId)
    return installed
  }

  async #installNew(stream: Stream, staged: StagedSnapshot, head: SnapshotHead): Promise<boolean> {
    const { log } = this.#shared
    if (!this.#isWanted(stream, head)) return false
    const { to: replicaId, rangeId } = stream
    const former = this.#registry.quarantined.get(rangeId)?.state
    if (former !== undefined) await this.#lifecycle.destroy(former)
    // Keep an existing log. A right half may have voted and acknowledged entries before a crash.
    const group = log.groups.get(replicaId) ?? log.createGroup(replicaId)
    const { hardState } = group
    if (head.term > hardState.term) group.append([], { term: head.term, vote: 0, commitIndex: hardState.commitIndex })
    await log.flush()
    const installed = await this.#installAndMerge(staged)
    this.#lifecycle.openCreated(installed)
    return !installed.isLost
  }

  #onError(stream: Stream, error: unknown): void {
    if (stream.phase === 'over') return
    const code = error instanceof CordilleraError ? error.code : undefined
    const { logger } = this.#shared
    if ((code === 'CORRUPT' || code === 'DISK_FAILED') && stream.phase === 'receiving') {
      logger.warn('snapshot-not-staged', { rangeId: stream.rangeId, from: stream.node, detail: String(error) })
      this.#refuse(stream, 'failed')
      return
    }
    stream.phase = 'over'
    this.#streams.delete(stream)
    if (code !== 'CLOSED') this.#shared.onFatal(error)
  }

  /** A lost credit would stall the stream, so it stays owed until it is sent. */
  #grant(stream: Stream): void {
    stream.owed++
    this.#tryGrant(stream, 0)
  }

  #tryGrant(stream: Stream, count: number): boolean {
    const { node, id: streamId } = stream
    const chunks = count + stream.owed
    const isSent = this.#shared.links.sendSnapshot(node, { kind: 'snapshot-credit', streamId, chunks })
    if (!isSent) return false
    stream.credits += chunks
    stream.owed = 0
    return true
  }

  #refuse(stream: Stream, outcome: SnapshotOutcome): void {
    this.#answer(stream.node, stream.id, outcome)
    this.#giveUp(stream)
  }

  /** Retries on later ticks while the link is up but full. */
  #answer(node: NodeId, streamId: number, outcome: SnapshotOutcome): void {
    const { links } = this.#shared
    if (links.sendSnapshot(node, { kind: 'snapshot-ended', streamId, outcome })) return
    if (node !== 0 && links.isUp(node)) this.#unsent.push({ node, streamId, outcome })
  }

  /** An installation cannot be interrupted. */
  #giveUp(stream: Stream): void {
    if (stream.phase === 'installing') return
    stream.staged?.abandon()
    this.#end(stream)
  }

  #end(stream: Stream): void {
    stream.phase = 'over'
    this.#streams.delete(stream)
    this.#beginNext()
  }

  #of(replicaId: ReplicaId): Stream | undefined {
    for (const stream of this.#streams) if (stream.to === replicaId) return stream
    return undefined
  }
}

function isFrozenFor({ descriptor: { merge } }: ReplicaState, leftId: RangeId): boolean {
  return merge?.kind === 'frozen' && merge.leftId === leftId
}
