import { badRequest } from '@cordillera/base'

/** An option of `put`, `del`, `add`, `batch`, and `write` of a chained batch. */
export interface Idempotent {
  /**
   * Makes the call safe to repeat, for example after `OUTCOME_UNKNOWN`. For at least ten minutes,
   * the same write with the same idempotency key gets the first one's result, and writes nothing.
   * Use 1 to 255 visible ASCII characters, such as a UUID.
   *
   * It belongs to the user, and to the lowest key that the call adds to, or else to the lowest
   * key that it writes. A different write to that key with the same idempotency key fails with
   * `IDEMPOTENCY_KEY_REUSED`. A repeat runs hooks and emits `write` again. Inside a transaction,
   * the option fails with `BAD_REQUEST`. See `docs/reading-and-writing.md`.
   */
  readonly idempotencyKey?: string | undefined
}

export function idempotencyInTransaction(): Error {
  return badRequest(
    'a transaction takes no idempotencyKey; to make it safe to repeat, let it check and put a marker key',
  )
}
