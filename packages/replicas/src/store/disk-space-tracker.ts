/**
 * How much disk space a store has left.
 *
 * - `short`: less than the reserve, or less than a quarter of it once all accepted writes are
 *   flushed and compacted. Puts are refused, while deletes and reads continue.
 * - `out`: less than a quarter of the reserve, or too little for a flush, even without the ballast.
 *   Only the system range and the log's own records are written.
 *
 * A store needs a margin above the threshold to recover, so that the level does not flap.
 */
export type SpaceLevel = 'ample' | 'short' | 'out'

/** Disk space that the store still needs for everything it has accepted. */
export interface SpaceNeeds {
  /** Applied, but not in the state database yet. */
  readonly unflushedBytes: number
  /** The state database writes new tables of this size before it deletes old ones. */
  readonly compactionBytes: number
  /** The rest of the log's next segment. */
  readonly segmentBytes: number
}

export interface SpaceMeasurement {
  readonly freeBytes: number
  /** Removing the store's ballast would free this much more. */
  readonly ballastBytes: number
  /** The log has no room for its next segment. */
  readonly isLogShort: boolean
}

/**
 * Room for a few log segments of 64 MiB. A small volume gives up only a fraction, so that it stays
 * usable.
 */
const RESERVE = { bytesMax: 256 << 20, fraction: 1 / 16 }
/** The rest of the reserve is for the deletes that free space after puts are refused. */
const OUT_FRACTION = 0.25
/**
 * The margin for leaving a level. Without it, each freed file would let in writes that fill it
 * again.
 */
const LEAVE_FACTOR = 1.5
/** A snapshot is staged, then installed, and LevelDB merges it. */
export const WRITES_OF_SNAPSHOT = 3
/** A value goes to the Raft log, to LevelDB's log, to a table, and through a compaction. */
const WRITES_OF_VALUE = 4
/** LevelDB keeps its log of a flush until the tables are written: two memtables at most. */
const FLUSH_LOG_BYTES_MAX = 80 << 20

export function defaultReserveBytes(volumeBytes: number): number {
  return Math.min(RESERVE.bytesMax, Math.floor(volumeBytes * RESERVE.fraction))
}

export class DiskSpaceTracker {
  readonly #reserveBytes: number
  #level: SpaceLevel = 'ample'
  #measured: SpaceMeasurement = { freeBytes: Number.POSITIVE_INFINITY, ballastBytes: 0, isLogShort: false }
  #canFlush = true
  #shortBytes: number
  /** The space for flushing and compacting the writes that have been applied. */
  #owedBytes = 0
  /** The size of the values that were admitted since the last measurement. */
  #admittedBytes = 0

  /** With a reserve of 0, values are refused only if the accepted ones would not fit. */
  constructor(reserveBytes: number) {
    this.#reserveBytes = reserveBytes
    this.#shortBytes = reserveBytes
  }

  /** The store is short of room if less than this is free. */
  get shortBytes(): number {
    return this.#shortBytes
  }

  get level(): SpaceLevel {
    return this.#level
  }

  get freeBytes(): number {
    return this.#measured.freeBytes
  }

  /** Whether a flush fits without removing the ballast. */
  get canFlush(): boolean {
    return this.#canFlush
  }

  hasRoomForRanges(bytes: number): boolean {
    return this.#level === 'ample' && this.freeBytes >= this.#shortBytes + WRITES_OF_SNAPSHOT * bytes
  }

  /** The free space that a write of this size needs. The level alone would notice it too late. */
  neededFor(bytes: number): number {
    return this.#owedBytes + WRITES_OF_VALUE * (this.#admittedBytes + bytes)
  }

  /** The free space at which the store accepts values, or accepts them again. */
  get ampleBytes(): number {
    return this.#shortBytes + (this.#level === 'ample' ? 0 : this.#reserveBytes * (LEAVE_FACTOR - 1))
  }

  onAdmitted(bytes: number): void {
    this.#admittedBytes += bytes
  }

  /** Takes a look at the disk between two measurements. This never improves the level. */
  onChecked(freeBytes: number, needs: SpaceNeeds): void {
    // The forecast already allows for this much of a decrease, which must not count twice.
    if (freeBytes >= this.freeBytes - WRITES_OF_VALUE * this.#admittedBytes) return
    this.#measured = { ...this.#measured, freeBytes }
    this.onAccepted(needs)
  }

  onMeasured(measured: SpaceMeasurement, needs: SpaceNeeds): SpaceLevel {
    this.#admittedBytes = 0
    this.#measured = measured
    this.#level = this.#decide(needs)
    return this.#level
  }

  /** Accounts for writes since the last measurement. This never improves the level. */
  onAccepted(needs: SpaceNeeds): SpaceLevel {
    const shortBytes = this.#shortBytes
    const level = this.#decide(needs)
    // Until the next measurement, refusals give the figure that caused them.
    if (this.#level !== 'ample') this.#shortBytes = Math.max(this.#shortBytes, shortBytes)
    if (RANK[level] > RANK[this.#level]) this.#level = level
    return this.#level
  }

  #decide({ unflushedBytes, compactionBytes, segmentBytes }: SpaceNeeds): SpaceLevel {
    const { freeBytes, ballastBytes, isLogShort } = this.#measured
    const floorBytes = this.#reserveBytes * OUT_FRACTION
    const flushBytes = unflushedBytes + Math.min(unflushedBytes, FLUSH_LOG_BYTES_MAX)
    this.#owedBytes = flushBytes + compactionBytes
    this.#canFlush = !isLogShort && freeBytes >= Math.max(floorBytes, flushBytes)
    const outBytes = Math.max(floorBytes * (this.#level === 'out' ? LEAVE_FACTOR : 1), flushBytes)
    if (isLogShort || freeBytes + ballastBytes < outBytes) return 'out'
    // Compactions write flushed data again.
    const neededBytes = flushBytes + unflushedBytes + compactionBytes + segmentBytes
    this.#shortBytes = Math.max(this.#reserveBytes, neededBytes + floorBytes)
    return freeBytes < this.ampleBytes ? 'short' : 'ample'
  }
}

const RANK: Readonly<Record<SpaceLevel, number>> = { ample: 0, short: 1, out: 2 }
