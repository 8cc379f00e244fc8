import { assert, type RangeId, type Version } from '@cordillera/base'
import { type Descriptor, WriteBlockBuilder } from '@cordillera/ranges'
import type { LeaderTracker, RangeDirectory } from '@cordillera/rpc'
import type { RouterLimits } from './limits.js'
import type { Numbering } from './numbering.js'
import { type AnyBatch, type Lane, OutcomeBatch, ReadBatch, ScanBatch, WriteBatch } from './pending-batch.js'

export interface RouteContext {
  readonly ranges: RangeDirectory
  readonly limits: RouterLimits
  readonly numbering: Numbering
}

const NONE_IN_FLIGHT: Readonly<Record<Lane, number>> = { outcome: 0, write: 0, read: 0, past: 0 }

/**
 * Everything that waits for one range, and whom it waits for.
 *
 * Batches wait by lane, oldest first; only the youngest write and read batch are open for more operations. What comes
 * back refused takes its old place in the queue, so that commands keep their order. While the leader is settled, a
 * bounded number of requests of each lane is under way and the rest gathers; while it is not, one request is.
 */
export class Route {
  readonly rangeId: RangeId
  readonly leader: LeaderTracker
  /** Set while the route stands in the router's list of routes to look after at the end of the turn. */
  isAwake = false
  /** False once the range is gone; its batches on the way still come back here. */
  isCurrent = true
  /** Whether writes were sent to the range, so that it has a session of this router. */
  hasWritten = false
  /** What was heard last instead of an answer, for a person. */
  lastTrouble = ''
  /** Until then no value is sent to the range, whose disks are full; 0: it is not known to be. */
  fullUntilMs = 0
  #descriptor: Descriptor | undefined
  #builder: WriteBlockBuilder
  readonly #limits: RouterLimits
  readonly #numbering: Numbering
  readonly #waiting = {
    write: [] as WriteBatch[],
    read: [] as ReadBatch[],
    past: [] as (ScanBatch | ReadBatch)[],
    outcome: [] as OutcomeBatch[],
  }
  #openWrites: WriteBatch | undefined
  /** Of the newest versions, and of the snapshot that was read last. */
  readonly #openReads: { read: ReadBatch | undefined; past: ReadBatch | undefined } = {
    read: undefined,
    past: undefined,
  }
  readonly #inFlight: Record<Lane, number> = { ...NONE_IN_FLIGHT }
  #inFlightTenure = 0

  /** Without a descriptor: the place where operations wait whose range is not known. */
  constructor(descriptor: Descriptor | undefined, context: RouteContext) {
    this.rangeId = descriptor?.rangeId ?? 0
    this.leader = context.ranges.tracker(this.rangeId)
    this.#descriptor = descriptor
    this.#numbering = context.numbering
    this.#builder = this.#newBuilder()
    this.#limits = context.limits
  }

  isFull(nowMs: number): boolean {
    if (nowMs < this.fullUntilMs) return true
    this.fullUntilMs = 0
    return false
  }

  get descriptor(): Descriptor | undefined {
    return this.#descriptor
  }

  get epochVersion(): number {
    return this.#descriptor?.epoch.version ?? 0
  }

  get isEmpty(): boolean {
    const { write, read, past, outcome } = this.#waiting
    return write.length + read.length + past.length + outcome.length === 0
  }

  /** Returns the batches that waited for an earlier epoch: they are to be routed anew. */
  setDescriptor(descriptor: Descriptor): AnyBatch[] {
    const isSameEpoch = descriptor.epoch.version === this.epochVersion
    const stale = isSameEpoch ? [] : this.takeWaiting()
    this.#descriptor = descriptor
    if (!isSameEpoch) this.#builder = this.#newBuilder()
    return stale
  }

  /** Whether a batch of this route must be routed anew rather than sent. */
  isStale(batch: AnyBatch): boolean {
    return !this.isCurrent || batch.epochVersion !== this.epochVersion
  }

  /** The open batch with room for a write of so many bytes, or undefined: open one. */
  tryOpenWrites(bytes: number): WriteBatch | undefined {
    return this.#hasRoom(this.#openWrites, bytes) ? this.#openWrites : undefined
  }

  /** `at`: see {@link ReadBatch}. */
  tryOpenReads(bytes: number, at: Version): ReadBatch | undefined {
    const batch = this.#openReads[at > 0 ? 'past' : 'read']
    return batch?.at === at && this.#hasRoom(batch, bytes) ? batch : undefined
  }

  openWrites(sequence: number): WriteBatch {
    this.hasWritten = true
    this.#sealWrites()
    const batch = new WriteBatch(this, this.epochVersion, sequence, {
      builder: this.#builder,
      numbering: this.#numbering,
    })
    this.#waiting.write.push(batch)
    this.#openWrites = batch
    return batch
  }

  openReads(sequence: number, at: Version): ReadBatch {
    const batch = new ReadBatch(this, this.epochVersion, sequence, at)
    this.#waiting[batch.lane].push(batch)
    this.#openReads[batch.lane] = batch
    return batch
  }

  /** Writes that may have been proposed already keep to themselves: close the batch when they are all in it. */
  closeWrites(): void {
    this.#sealWrites()
  }

  openOutcome(sequence: number): OutcomeBatch {
    const batch = new OutcomeBatch(this, this.epochVersion, sequence)
    this.#waiting.outcome.push(batch)
    return batch
  }

  openScan(sequence: number): ScanBatch {
    const batch = new ScanBatch(this, this.epochVersion, sequence)
    this.#waiting.past.push(batch)
    return batch
  }

  /** Takes the next batch that may be sent now, given that the leader's target is known. */
  tryTakeNext(): AnyBatch | undefined {
    const { write, read, past, outcome } = this.#waiting
    this.#refreshInFlight()
    return this.#tryTake(outcome) ?? this.#tryTake(write) ?? this.#tryTake(read) ?? this.#tryTake(past)
  }

  #tryTake(queue: readonly AnyBatch[]): AnyBatch | undefined {
    const next = queue[0]
    if (next === undefined) return undefined
    const { requestsInFlightMax, pastRequestsInFlightMax } = this.#limits
    const max = next.lane === 'past' || next.lane === 'outcome' ? pastRequestsInFlightMax : requestsInFlightMax
    return this.#inFlight[next.lane] < max ? this.#take(next) : undefined
  }

  /** Takes everything that waits. */
  takeWaiting(): AnyBatch[] {
    const { write, read, past, outcome } = this.#waiting
    this.#sealWrites()
    this.#openReads.read = undefined
    this.#openReads.past = undefined
    const all = [...write.splice(0), ...read.splice(0), ...past.splice(0), ...outcome.splice(0)]
    return all.sort((a, b) => a.sequence - b.sequence)
  }

  /** A batch that was taken, and not sent after all or refused, takes its place again. */
  putBack(batch: AnyBatch): void {
    assert(!this.isStale(batch), 'a batch waits only for the epoch it was made for')
    batch.state = 'waiting'
    const queue = this.#waiting[batch.lane] as AnyBatch[]
    let at = queue.length
    while (at > 0 && queue[at - 1]!.sequence > batch.sequence) at--
    queue.splice(at, 0, batch)
  }

  /** Removes a batch that waits and has nothing left to do. */
  remove(batch: AnyBatch): void {
    const queue = this.#waiting[batch.lane] as AnyBatch[]
    const at = queue.indexOf(batch)
    assert(at >= 0, 'a batch that waits is in its queue')
    queue.splice(at, 1)
    this.#closeIfOpen(batch)
  }

  onSending(batch: AnyBatch): void {
    this.leader.onSending(batch.node)
    this.#refreshInFlight()
    this.#inFlight[batch.lane]++
    batch.tenure = this.leader.tenure
  }

  onEnded(batch: AnyBatch): void {
    this.#refreshInFlight()
    if (batch.tenure === this.#inFlightTenure) this.#inFlight[batch.lane]--
  }

  #take(batch: AnyBatch): AnyBatch {
    this.#waiting[batch.lane].shift()
    this.#closeIfOpen(batch)
    return batch
  }

  #closeIfOpen(batch: AnyBatch): void {
    if (batch === this.#openWrites) this.#sealWrites()
    else if (batch.kind === 'read' && batch === this.#openReads[batch.lane]) this.#openReads[batch.lane] = undefined
  }

  /** Ends the open block, so that the builder is free. A builder that grew large is not kept. */
  #sealWrites(): void {
    if (this.#openWrites === undefined) return
    const block = this.#openWrites.seal()
    this.#openWrites = undefined
    if (block.length > KEPT_BUILDER_BYTES_MAX) this.#builder = this.#newBuilder()
  }

  #newBuilder(): WriteBlockBuilder {
    return new WriteBlockBuilder(this.epochVersion, this.#numbering.session)
  }

  /** Requests of earlier tenures do not count: nobody waits behind a leader that is no longer believed in. */
  #refreshInFlight(): void {
    if (this.#inFlightTenure === this.leader.tenure) return
    this.#inFlightTenure = this.leader.tenure
    Object.assign(this.#inFlight, NONE_IN_FLIGHT)
  }

  #hasRoom(batch: AnyBatch | undefined, bytes: number): boolean {
    if (batch === undefined) return false
    const { requestOperationsMax, requestBytesMax } = this.#limits
    return batch.count < requestOperationsMax && batch.bytes + bytes <= requestBytesMax
  }
}

const KEPT_BUILDER_BYTES_MAX = 64 * 1024
