/**
 * Each retry may send a large batch again. A few splits or elections must not fail it, but it has
 * to end.
 */
const RETRIES_MAX = 8

/** The deadline of a write. It moves while a large batch or a long validation makes progress. */
export class CommitDeadline {
  atMs: number

  constructor(
    readonly firstMs: number,
    readonly graceMs: number,
  ) {
    this.atMs = firstMs
  }

  /** The deadline for finding out the outcome after a lost reply. */
  get recoverUntilMs(): number {
    return this.atMs + this.graceMs
  }

  /** A deadline that moves may never pass, so it also limits the number of retries. */
  allowsRetry(retries: number, nowMs: number): boolean {
    return nowMs < this.atMs && (this.atMs === this.firstMs || retries < RETRIES_MAX)
  }
}
