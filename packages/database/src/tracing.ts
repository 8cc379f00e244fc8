import { tracingChannel } from 'node:diagnostics_channel'

/** The message of the tracing channel `cordillera`. Node.js adds `result` or `error` at the end. */
export interface TracedOperation {
  /** The method, such as `get` or `transaction`. Each page that an iterator reads is a `scan`. */
  readonly operation: string
  readonly keyspace: string
  /** Only for calls on one key. On a sublevel, it may be encoded and have the sublevel's prefix. */
  readonly key?: unknown
  /** Only for a transaction: the number of attempts that it has begun. */
  readonly attempts?: number
  /** Only for a transaction: the attempts that lost to another write, or whose snapshot expired. */
  readonly conflicts?: number
  /**
   * Only for a transaction: the key of its last conflict on a single key. It is encoded, with the
   * prefix of its sublevel, and a `Buffer` unless it is text.
   */
  readonly conflictKey?: string | Uint8Array
  /** Only for a transaction: the milliseconds that it has waited for busy keys. */
  readonly waitedMs?: number
}

const channel = tracingChannel<TracedOperation>('cordillera')

/** Check this before `trace`, so that a call allocates nothing while nobody listens. */
export function isTraced(): boolean {
  return channel.hasSubscribers
}

export function trace<Result>(operation: TracedOperation, run: () => Promise<Result>): Promise<Result> {
  return channel.tracePromise(run, operation)
}
