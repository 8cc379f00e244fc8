/**
 * Reads the status of an iterator that stops before the end of its span.
 *
 * LevelDB skips a block that it cannot read, and only notes that in the iterator's status.
 * `classic-level` looks at the status when an iterator ends, and an aborted iterator ends at once,
 * without a seek or a read. Ending also frees the native copy of the last rows, which would
 * otherwise stay until a full garbage collection.
 */
export class IteratorStatus {
  #abort = (): void => {}

  /**
   * Pass this when opening the iterator. It never says that it is aborted, because `abstract-level`
   * would then reject the last read without asking LevelDB.
   */
  readonly signal = {
    aborted: false,
    addEventListener: (_type: string, abort: () => void): void => {
      this.#abort = abort
    },
    removeEventListener: (): void => {},
  } as unknown as AbortSignal

  /** Ends the iterator. Resolves to LevelDB's error, or to undefined if it has skipped nothing. */
  take(iterator: { nextv(size: number): Promise<unknown> }): Promise<unknown> {
    this.#abort()
    return iterator.nextv(1).then(
      () => undefined,
      (error) => (error.code === 'LEVEL_ABORTED' ? undefined : error),
    )
  }
}
