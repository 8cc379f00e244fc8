/** An error with a `LEVEL_*` code. `abstract-level` does not export its own class. */
export class LevelError extends Error {
  readonly code: string

  constructor(code: string, message: string, cause?: unknown) {
    super(message, cause === undefined ? undefined : { cause })
    this.code = code
  }
}

export class AbortError extends LevelError {
  override name = 'AbortError'

  constructor(cause?: unknown) {
    super('LEVEL_ABORTED', 'Operation has been aborted', cause)
  }
}

export function noSyncRead(reason: string): LevelError {
  return new LevelError('LEVEL_NOT_SUPPORTED', `getSync() cannot answer, because ${reason}. Use get()`)
}

export function notInTransaction(): LevelError {
  return new LevelError('LEVEL_NOT_SUPPORTED', 'Not supported inside a transaction')
}
