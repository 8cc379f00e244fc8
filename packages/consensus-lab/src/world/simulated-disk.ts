/** An append-only disk that syncs one record at a time, in order. */
export class SimulatedDisk {
  readonly records: unknown[] = []
  syncedCount = 0
  readonly #after: (delayMs: number, callback: () => void) => void
  readonly #jobs: { readonly durationMs: number; readonly done: () => void }[] = []

  /** `after` must drop the callbacks that are pending at a crash. */
  constructor(after: (delayMs: number, callback: () => void) => void) {
    this.#after = after
  }

  save(record: unknown, syncMs: number): void {
    this.records.push(record)
    this.#enqueue(syncMs, () => this.syncedCount++)
  }

  afterSync(callback: () => void): void {
    this.#enqueue(0, callback)
  }

  /** Loses all unsynced records except the first `keep`. */
  crash(keep: number): void {
    this.records.splice(this.syncedCount + keep)
    this.syncedCount = this.records.length
    this.#jobs.length = 0
  }

  #enqueue(durationMs: number, done: () => void): void {
    if (this.#jobs.push({ durationMs, done }) === 1) this.#work()
  }

  #work(): void {
    const job = this.#jobs[0]
    if (job === undefined) return
    this.#after(job.durationMs, () => {
      this.#jobs.shift()
      this.#work()
      job.done()
    })
  }
}
