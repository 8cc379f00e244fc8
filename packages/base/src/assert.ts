/** A bug or damaged data has broken an invariant. The affected state must not be used again. */
export class InvariantViolation extends Error {
  /** Lets the simulator see every violation, also those that a `catch` contains or drops. */
  static readonly observers = new Set<(violation: InvariantViolation) => void>()
  override readonly name = 'InvariantViolation'

  constructor(message: string) {
    super(message)
    for (const observe of InvariantViolation.observers) observe(this)
  }
}

/** Assertions stay on in production. On hot paths, pass a constant message. */
export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new InvariantViolation(message)
}

/** For the default branch of a switch over a union. */
export function assertNever(value: never): never {
  throw new InvariantViolation(`unexpected value ${JSON.stringify(value)}`)
}
