/** Flushes and compactions make free space jump, so closer samples would add only noise. */
const SAMPLE_MS = 60_000
/** Ten intervals. A shorter burst of writes says little about the next hours. */
const SAMPLES_MIN = 11
/** Thirty intervals, so that a trend that has ended is soon forgotten. */
const SAMPLES_MAX = 31

/** Estimates how fast a disk fills, from the last 10 to 30 minutes. */
export class DiskSpaceTrend {
  readonly #samples: { readonly atMs: number; readonly freeBytes: number }[] = []

  add(atMs: number, freeBytes: number): void {
    const last = this.#samples.at(-1)
    if (!Number.isFinite(freeBytes) || (last !== undefined && atMs - last.atMs < SAMPLE_MS)) return
    if (this.#samples.push({ atMs, freeBytes }) > SAMPLES_MAX) this.#samples.shift()
  }

  /** The slower half of the period counts, so that one large file does not make a trend. */
  get bytesPerSec(): number {
    const { length } = this.#samples
    if (length < SAMPLES_MIN) return 0
    return Math.max(0, Math.min(this.#rate(0, length >> 1), this.#rate(length >> 1, length - 1)))
  }

  #rate(from: number, to: number): number {
    const [first, last] = [this.#samples[from]!, this.#samples[to]!]
    return ((first.freeBytes - last.freeBytes) * 1_000) / (last.atMs - first.atMs)
  }
}
