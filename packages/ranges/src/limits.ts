/** Sizes count decoded bytes. The gateway refuses anything larger; decoders call it corrupt. */

/**
 * A user's key, without keyspace prefix and bucket. Descriptors, intents and errors carry whole
 * keys, so keys must stay far smaller than values.
 */
export const KEY_BYTES_MAX = 4096
/** Every stored key repeats the name, so it must be short. */
export const KEYSPACE_NAME_BYTES_MAX = 64
/** Keyspace name, separator, bucket and user's key. */
export const PREFIXED_KEY_BYTES_MAX = KEYSPACE_NAME_BYTES_MAX + 2 + KEY_BYTES_MAX
/** A value must fit in a frame and a log segment. Even a single-node cluster may grow later. */
export const VALUE_BYTES_MAX = 12 << 20
/** The largest value, with room for keys and headers. */
export const COMMAND_BYTES_MAX = VALUE_BYTES_MAX + (1 << 20)

export interface BatchLimits {
  readonly operationsMax: number
  /** Keys and values together. */
  readonly bytesMax: number
}

/**
 * The limits of an atomic batch. They count keys without keyspace prefix and bucket. Every replica
 * holds the whole batch in memory, and a split copies it in one turn.
 */
export const BATCH_LIMITS: BatchLimits = { operationsMax: 500_000, bytesMax: 40 << 20 }
/** The same on a node without peers, where a slow step cannot cause an election. */
export const LONE_BATCH_LIMITS: BatchLimits = { operationsMax: 1_000_000, bytesMax: 128 << 20 }
/**
 * A larger batch is written in parts. Here and below, prefixes count. As one log entry, a large
 * batch could block links and event loops for longer than an election timeout.
 */
export const WHOLE_BATCH_LIMITS: BatchLimits = { operationsMax: 32_768, bytesMax: 4 << 20 }
/** A replica applies one part in a few milliseconds. */
export const PART_LIMITS: BatchLimits = { operationsMax: 4_096, bytesMax: 1 << 20 }
/**
 * The keys that all steps of a block may name. This fits a whole batch and the list of its keys. It
 * bounds the memory that decoding and applying one block takes.
 */
export const BLOCK_KEYS_MAX = 2 * WHOLE_BATCH_LIMITS.operationsMax

export { TTL_MS_MAX } from '@cordillera/base'

/** The heap that an intent takes besides its keys and its value. */
export const INTENT_OVERHEAD_BYTES = 256
/** The heap that a key takes in a transaction record, besides its bytes. */
export const LISTED_KEY_OVERHEAD_BYTES = 32
/** Each flush copies all intents of a range several times, so their bytes count this often. */
export const FLUSH_WEIGHT = 3

/**
 * A leader compares a reservation's spans with those of all others, so a larger set is joined into
 * fewer.
 */
export const RESERVED_SPANS_MAX = 256

/**
 * The largest value that `touch` renews. Each replica keeps the values of a whole log entry in
 * memory while it applies the entry.
 */
export const MODIFIED_BYTES_MAX = 4_096
/**
 * Counters and their increments lie strictly between this and its negative. So the sum of two is
 * still a safe integer.
 */
export const COUNTER_BOUND = 2 ** 52

export function isCounter(value: unknown): value is number {
  return Number.isInteger(value) && Math.abs(value as number) < COUNTER_BOUND
}
