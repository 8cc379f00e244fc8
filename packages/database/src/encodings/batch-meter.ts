// `abstract-level` encodes, and so copies, a whole batch before it hands us any of it. So the
// encodings report to the meter of the batch, which stops them at the limit. A meter counts no more
// than the router does, and uses the limits of a node without peers. The router has the last word.
import type { CordilleraError } from '@cordillera/base'
import { LONE_BATCH_LIMITS } from '@cordillera/ranges'
import { refuseBatch } from '@cordillera/router'

/** Adds up the size of one batch. */
export class BatchMeter {
  /** Why the batch is too large. It stays set, even if a hook catches the error. */
  refusal: CordilleraError | undefined
  #operations = 0
  #bytes = 0

  /** Throws `BATCH_TOO_LARGE` once the sums are above the limits. */
  count(operations: number, bytes: number): void {
    this.#operations += operations
    this.#bytes += bytes
    this.refusal ??= refuseBatch(this.#operations, this.#bytes, LONE_BATCH_LIMITS)
    if (this.refusal !== undefined) throw this.refusal
  }
}

let current: BatchMeter | undefined

/** The meter of the batch that is being encoded, if any. */
export function currentMeter(): BatchMeter | undefined {
  return current
}

/**
 * Calls `run` with `meter` as the current one. The application's own code must run without a meter,
 * because it may encode data that is no part of the batch.
 */
export function withMeter<Argument, Result>(
  meter: BatchMeter | undefined,
  run: (argument: Argument) => Result,
  argument?: Argument,
): Result {
  const outer = current
  current = meter
  try {
    return run(argument!)
  } finally {
    current = outer
  }
}
