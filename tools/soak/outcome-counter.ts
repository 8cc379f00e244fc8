/** The code of a step that sent no command, for example because there are enough ranges. */
export const SKIPPED = 'NOT_NOW'

/** Counts the outcomes of a workload or observer. */
export class OutcomeCounter {
  readonly isRare: boolean
  successes = 0
  skipped = 0
  /** The number of failures for each code. */
  failures = new Map<string, number>()
  /** The successes in this window, and the fewest in any earlier one. */
  recent = 0
  fewest = Infinity
  lastMs = 0
  lastError = 'none'

  constructor(isRare = false) {
    this.isRare = isRare
  }

  onSuccess() {
    this.successes++
    this.recent++
    this.lastMs = performance.now()
  }

  onError({ code = 'no code', message }: { code?: string | undefined; message: string }) {
    this.lastError = message
    if (code === SKIPPED) this.skipped++
    else this.failures.set(code, (this.failures.get(code) ?? 0) + 1)
  }

  /** A row of the final table. The most frequent failure comes first. */
  row() {
    const { successes, skipped, fewest } = this
    const failures = [...this.failures].sort((a, b) => b[1] - a[1]).map(([code, count]) => `${count} ${code}`)
    return {
      successes,
      'fewest in a window': Number.isFinite(fewest) ? fewest : 0,
      skipped,
      failures: failures.join(', '),
    }
  }
}
