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

const OUT_SHARE = 0.25
const LEAVE_FACTOR = 1.5
/** A snapshot is staged, then installed, and LevelDB merges it. */
const WRITES_OF_SNAPSHOT = 3
/** LevelDB keeps its log of a flush until the tables are written: two memtables at most. */
const FLUSH_LOG_BYTES_MAX = 80 << 20

export class StoreSpace {
  readonly #reserveBytes: number
  #level: SpaceLevel = 'ample'
  #measured: SpaceMeasurement = { freeBytes: Number.POSITIVE_INFINITY, ballastBytes: 0, isLogShort: false }
  #canFlush = true
  #shortBytes: number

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

  onMeasured(measured: SpaceMeasurement, needs: SpaceNeeds): SpaceLevel {
    this.#measured = measured
    this.#level = this.#decide(needs)
    return this.#level
  }

  /** Accounts for writes since the last measurement. This never improves the level. */
  onAccepted(needs: SpaceNeeds): SpaceLevel {
    const level = this.#decide(needs)
    if (RANK[level] > RANK[this.#level]) this.#level = level
    return this.#level
  }

  #decide({ unflushedBytes, compactionBytes, segmentBytes }: SpaceNeeds): SpaceLevel {
    const { freeBytes, ballastBytes, isLogShort } = this.#measured
    const floorBytes = this.#reserveBytes * OUT_SHARE
    const flushBytes = unflushedBytes + Math.min(unflushedBytes, FLUSH_LOG_BYTES_MAX)
    this.#canFlush = !isLogShort && freeBytes >= Math.max(floorBytes, flushBytes)
    const outBytes = Math.max(floorBytes * (this.#level === 'out' ? LEAVE_FACTOR : 1), flushBytes)
    if (isLogShort || freeBytes + ballastBytes < outBytes) return 'out'
    // Compactions write flushed data again.
    const neededBytes = flushBytes + unflushedBytes + compactionBytes + segmentBytes
    this.#shortBytes = Math.max(this.#reserveBytes, neededBytes + floorBytes)
    const marginBytes = this.#level === 'ample' ? 0 : this.#reserveBytes * (LEAVE_FACTOR - 1)
    return freeBytes < this.#shortBytes + marginBytes ? 'short' : 'ample'
  }
}

const RANK: Readonly<Record<SpaceLevel, number>> = { ample: 0, short: 1, out: 2 }
