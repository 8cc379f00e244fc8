/** The baseline follows this many seconds with syncs. A slower disk is normal after that time. */
const SECONDS = 30
/** The quickest tenth of those seconds sets the baseline, so that a lucky sync or two do not. */
const PERCENTILE = 0.1
/** A sync up to this size shows the latency of a disk, and not its bandwidth. */
const SMALL_SYNC_BYTES = 16 << 10

/**
 * Estimates how long a sync of the log takes when it does not wait for bandwidth.
 *
 * A percentile of all recent syncs would not do, because a disk that stays saturated would become
 * its own baseline. But the batches of a saturated disk are large, since writes gather while it
 * syncs. So a second raises the baseline only as far as it proves that a small sync is slow too.
 */
export class FsyncLatencyBaseline {
  /** Infinity until a second with syncs has ended. */
  ms = Number.POSITIVE_INFINITY
  readonly #secondsMs: number[] = []
  #second = emptySecond()

  onSync(durationMs: number, bytes: number): void {
    const second = this.#second
    second.syncs++
    second.bytes += bytes
    second.totalMs += durationMs
    second.quickestMs = Math.min(second.quickestMs, durationMs)
  }

  onSecond(): void {
    const { syncs, bytes, totalMs, quickestMs } = this.#second
    if (syncs === 0) return
    this.#second = emptySecond()
    // Cut into small syncs, the same bytes would have taken at least as long in all.
    const smallSyncMsMin = totalMs / Math.max(syncs, bytes / SMALL_SYNC_BYTES)
    const secondsMs = this.#secondsMs
    if (secondsMs.push(Math.max(smallSyncMsMin, Math.min(this.ms, quickestMs))) > SECONDS) secondsMs.shift()
    this.ms = [...secondsMs].sort((a, b) => a - b)[Math.floor(PERCENTILE * secondsMs.length)]!
  }
}

function emptySecond() {
  return { syncs: 0, bytes: 0, totalMs: 0, quickestMs: Number.POSITIVE_INFINITY }
}
