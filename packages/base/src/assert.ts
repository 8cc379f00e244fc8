/** A bug or damaged data has broken an invariant. The affected state must not be used again. */
export class InvariantViolation extends Error {
  override readonly name = 'InvariantViolation'
}

/** Assertions stay on in production. On hot paths, pass a constant message. */
export function assert(condition: unknown, message: string): asserts condition {
  if (!condition) throw new InvariantViolation(message)
}

/** For the default branch of a switch over a union. */
export function assertNever(value: never): never {
  throw new InvariantViolation(`unexpected value ${JSON.stringify(value)}`)
}
