import { Buffer } from 'node:buffer'
import {
  assert,
  type Clock,
  Deferred,
  isOutOfDescriptors,
  isOutOfSpace,
  type Logger,
  nextTurn,
  waitAtMost,
} from '@cordillera/base'
import type { Disk, DiskFile } from '../disk/disk.js'
import type { DiskResourceWaiter } from './disk-resource-waiter.js'
import { isRefusedWrite } from './log-failure.js'
import { encodeSegmentHeader, encodeUnusedMark, SEGMENT_HEADER_BYTES, segmentName } from './segment-format.js'
import { newSegment, type Segment, truncateSegment } from './segment-table.js'

export interface SegmentPoolOptions {
  readonly disk: Disk
  readonly clock: Clock
  readonly logger: Logger
  readonly wait: DiskResourceWaiter
  readonly segmentBytes: number
  readonly smallSegmentBytes?: number
  readonly grownSegmentBytes?: number
  readonly zeroChunkBytes: number
  readonly sparesMax: number
  readonly freeBytesMin: () => number
  readonly syncsRarely?: boolean | undefined
  readonly onFailure: (error: unknown) => void
}

/** An unused file whose blocks are allocated up to `allocatedBytes`. */
export interface SpareSegment {
  readonly slot: number
  readonly file: DiskFile
  readonly allocatedBytes: number
  readonly hasBadSector?: boolean
}

interface Preparation {
  readonly sequence: number
  /** Set once it is ready. */
  segment: Segment | undefined
  isUrgent: boolean
  wake: (() => void) | undefined
}

/** How often preparation in the background looks for space or a descriptor that it lacks. */
const RETRY_MS = 1000
/**
 * Linux may cache a file in units as large as the writes that created it. Each later sync then pays
 * for a whole unit, however few of its bytes have changed.
 */
const ZERO_WRITE_BYTES = 64 << 10

/** Files grow without being zeroed only while the disk has this many segments of room to spare. */
const AMPLE_SEGMENTS = 64
/** How long a measurement of that room is used. */
const AMPLE_CHECK_MS = 100

/**
 * Prepares the next segment in the background.
 *
 * A recycled file needs only a new header. A new file is zeroed in separately synced chunks, so a
 * commit waits for one chunk at most. If the log needs the file early, its syncs are merely slower.
 * Preparation waits for disk space and file descriptors. Other errors go to `onFailure`. Zeroing
 * lowers the cost of later syncs, because the file's size needs no journaling.
 *
 * A log that syncs rarely gains little from that, and would write each new block twice. So it zeroes
 * only the start of a file, unless the disk is tight and the blocks are worth reserving.
 */
export class SegmentPool {
  readonly #options: SegmentPoolOptions
  readonly #spares: SpareSegment[] = []
  readonly #slots = new Set<number>()
  #preparation: (Preparation & { done: Promise<Segment | undefined> }) | undefined
  #closed = false
  #isRoomAmple = false
  #roomCheckedAtMs = Number.NEGATIVE_INFINITY
  #removals: Promise<void> = Promise.resolve()
  /** The size to which new segments are zeroed. It starts at `smallBytes`, and doubles. */
  targetBytes: number
  readonly smallBytes: number
  readonly #grownBytes: number
  recycled = 0
  unpreparedBytes = 0
  /** Zeroing has paused, to keep a start fast or to leave the free space alone. */
  isHeldBack = false
  spaceShort = false

  constructor(options: SegmentPoolOptions) {
    this.#options = options
    const { segmentBytes, grownSegmentBytes = segmentBytes, smallSegmentBytes = segmentBytes } = options
    this.#grownBytes = Math.min(grownSegmentBytes, segmentBytes)
    this.smallBytes = Math.min(smallSegmentBytes, this.#grownBytes)
    this.targetBytes = this.smallBytes
  }

  /** True if batches extend a file up to `targetBytes`, so that only `smallBytes` are zeroed. */
  get growsByWriting(): boolean {
    const { syncsRarely, clock, disk, freeBytesMin, segmentBytes } = this.#options
    if (!syncsRarely || this.targetBytes === this.smallBytes) return false
    const nowMs = clock.now()
    if (nowMs - this.#roomCheckedAtMs >= AMPLE_CHECK_MS) {
      this.#roomCheckedAtMs = nowMs
      this.#isRoomAmple = disk.freeBytesNow() >= freeBytesMin() + AMPLE_SEGMENTS * segmentBytes
    }
    return this.#isRoomAmple
  }

  get #zeroedBytes(): number {
    return this.growsByWriting ? this.smallBytes : this.targetBytes
  }

  /** Doubles the size of new segments for as long as it stays within `bytes` and the limit. */
  growTo(bytes: number): void {
    if (bytes >= this.#grownBytes) this.targetBytes = this.#grownBytes
    else while (2 * this.targetBytes <= bytes) this.targetBytes *= 2
  }

  /** From now on, prepares small segments. Removes the spares, and cuts the next segment to size. */
  shrink(): void {
    this.targetBytes = this.smallBytes
    for (const spare of this.#spares.splice(0)) this.#discard(spare)
    const preparation = this.#preparation
    if (!preparation?.segment || preparation.isUrgent || !this.isOversized(preparation.segment)) return
    preparation.done = truncateSegment(preparation.segment, this.smallBytes)
    preparation.done.catch((error: unknown) => this.#options.onFailure(error))
  }

  /** A small file may grow a little while the next one is not ready. */
  isOversized({ allocatedBytes }: SpareSegment): boolean {
    return allocatedBytes > 2 * this.targetBytes
  }

  /** The size of the next segment and of the spares. */
  get spareBytes(): number {
    const nextBytes = this.#preparation?.segment?.allocatedBytes ?? 0
    return this.#spares.reduce((sum, spare) => sum + spare.allocatedBytes, nextBytes)
  }

  claimSlot(slot: number): void {
    this.#slots.add(slot)
  }

  /** Prepares the segment in the background. {@link take} ends the delay. */
  prepare(sequence: number, delayMs = 0): void {
    assert(this.#preparation === undefined, 'one segment is prepared at a time')
    const preparation: Preparation = { sequence, segment: undefined, isUrgent: false, wake: undefined }
    const done = this.#prepare(preparation, delayMs)
    done.catch((error: unknown) => this.#options.onFailure(error))
    this.#preparation = Object.assign(preparation, { done })
  }

  isReady(sequence: number): boolean {
    return this.#preparation?.sequence === sequence && this.#preparation.segment !== undefined
  }

  /** Cuts zeroing short, and returns the segment once its header is durable. */
  async take(sequence: number): Promise<Segment> {
    if (this.#preparation?.sequence !== sequence) this.prepare(sequence)
    const preparation = this.#preparation!
    preparation.isUrgent = true
    preparation.wake?.()
    const segment = await preparation.done
    if (!segment) throw new Error('the log is closing')
    this.#preparation = undefined
    return segment
  }

  /** Recycles or removes a segment once its reads have finished. */
  offer(segment: Segment): void {
    if (segment.readers > 0) {
      segment.onIdle = () => this.offer(segment)
      return
    }
    segment.onIdle = undefined
    this.addSpare(segment)
  }

  addSpare(spare: SpareSegment): void {
    const { sparesMax, segmentBytes } = this.#options
    assert(!this.#spares.some(({ file }) => file === spare.file), 'a file becomes one segment at a time')
    const fits = spare.allocatedBytes <= segmentBytes && !this.isOversized(spare)
    const isWanted = !this.#closed && this.#spares.length < sparesMax && fits && !spare.hasBadSector
    if (isWanted) this.#spares.push(spare)
    else this.#discard(spare)
  }

  async close(): Promise<void> {
    this.#closed = true
    this.#preparation?.wake?.()
    // `onFailure` has already reported a failure.
    const segment = await this.#preparation?.done.catch(() => undefined)
    await this.#removals
    await segment?.file.close()
    for (const spare of this.#spares) await spare.file.close()
  }

  async #prepare(preparation: Preparation, delayMs: number): Promise<Segment | undefined> {
    if (delayMs > 0) await this.#holdBack(preparation, delayMs)
    const spare = this.#spares.pop()
    if (spare) this.recycled++
    const taken = spare ?? (await this.#untilDone(preparation, () => this.#create()))
    if (taken === undefined) return undefined
    const { slot, file, allocatedBytes: from } = taken
    const allocatedBytes = await this.#zero(file, from, preparation)
    const { sequence } = preparation
    const segment = await this.#untilDone(preparation, async () => {
      await file.write([encodeSegmentHeader(sequence, allocatedBytes), encodeUnusedMark(sequence)], 0)
      return newSegment(sequence, slot, file, Math.max(allocatedBytes, SEGMENT_HEADER_BYTES))
    })
    // Also covers a recycled file, which needed no new space.
    if (allocatedBytes >= this.smallBytes) this.spaceShort = false
    await (segment ? file.sync() : file.close())
    preparation.segment = segment
    return segment
  }

  /** Waits for disk space or a file descriptor if necessary. Returns undefined once closed. */
  async #untilDone<Result>(preparation: Preparation, step: () => Promise<Result>): Promise<Result | undefined> {
    while (!this.#closed) {
      if (preparation.isUrgent) return this.#options.wait.repeat(step, isShortage)
      try {
        return await step()
      } catch (error) {
        await this.#waitInBackground(error, preparation)
      }
    }
    return undefined
  }

  async #create(): Promise<SpareSegment> {
    let slot = 1
    while (this.#slots.has(slot)) slot++
    this.#slots.add(slot)
    const { disk } = this.#options
    let file: DiskFile | undefined
    try {
      file = await disk.open(segmentName(slot), { create: true, writesThrough: true })
      await disk.syncDirectory()
      return { slot, file, allocatedBytes: 0 }
    } catch (error) {
      this.#slots.delete(slot)
      await file?.close()
      throw error
    }
  }

  /** Returns how far the file is allocated. */
  async #zero(file: DiskFile, from: number, preparation: Preparation): Promise<number> {
    const { zeroChunkBytes, freeBytesMin, disk, clock } = this.#options
    const zeros = Buffer.alloc(Math.min(zeroChunkBytes, ZERO_WRITE_BYTES))
    let at = from
    while (at < this.#zeroedBytes && !preparation.isUrgent && !this.#closed) {
      this.unpreparedBytes = this.#zeroedBytes - at
      if ((await disk.freeBytes()) < freeBytesMin()) {
        // A smaller file will do. Without one, the log could not leave and free its current file.
        if (at >= this.smallBytes) break
        await this.#holdBack(preparation, RETRY_MS)
        continue
      }
      const end = Math.min(at + zeroChunkBytes, this.#zeroedBytes)
      let written = at
      try {
        while (written < end && !preparation.isUrgent) {
          const piece = zeros.subarray(0, end - written)
          await file.write([piece], written)
          written += piece.length
        }
        await file.sync()
        at = written
        await nextTurn(clock)
      } catch (error) {
        // Writing these blocks again would not make them safe, so the next attempt needs new ones.
        if (!isRefusedWrite(error)) await file.truncate(at)
        await this.#waitInBackground(error, preparation)
      }
    }
    this.unpreparedBytes = 0
    return at
  }

  /** Rethrows every error but a shortage. */
  async #waitInBackground(error: unknown, preparation: Preparation): Promise<void> {
    if (!isShortage(error)) throw error
    if (isOutOfSpace(error) && !this.spaceShort) this.#options.logger.warn('log-space-short')
    this.spaceShort ||= isOutOfSpace(error)
    await this.#pause(preparation, RETRY_MS)
  }

  async #holdBack(preparation: Preparation, delayMs: number): Promise<void> {
    this.isHeldBack = true
    await this.#pause(preparation, delayMs)
    this.isHeldBack = false
  }

  async #pause(preparation: Preparation, delayMs: number): Promise<void> {
    if (preparation.isUrgent || this.#closed) return
    const woken = new Deferred()
    preparation.wake = woken.resolve
    await waitAtMost(this.#options.clock, delayMs, woken.promise)
  }

  #discard({ slot, file }: SpareSegment): void {
    const removal = async (): Promise<void> => {
      await file.close()
      await this.#options.disk.remove(segmentName(slot))
      this.#slots.delete(slot)
    }
    this.#removals = this.#removals.then(removal).catch((error: unknown) => this.#options.onFailure(error))
  }
}

function isShortage(error: unknown): boolean {
  return isOutOfSpace(error) || isOutOfDescriptors(error)
}
