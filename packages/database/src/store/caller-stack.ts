import { CordilleraError, copyError } from '@cordillera/base'

/**
 * Rejects with a copy of `error` whose stack names the async functions that await the result. The
 * engine creates its errors in callbacks, far from the application, and capturing a stack at each
 * call would slow down the writes that succeed.
 *
 * V8 finds those functions only from a promise's continuation, and only along promises that have a
 * single handler. So await the result at once, or pass it a promise's own `resolve` and `reject`.
 * A bug keeps its own stack, which says where it happened.
 */
export async function rejectWithCallerStack(error: unknown): Promise<never> {
  await undefined
  throw error instanceof CordilleraError && error.code !== 'INTERNAL' ? copyError(error) : error
}
