/** Sizes count decoded bytes. The gateway refuses anything larger; decoders call it corrupt. */

/** A user's key, without keyspace prefix and bucket. */
export const KEY_BYTES_MAX = 4096
export const KEYSPACE_NAME_BYTES_MAX = 64
/** Keyspace name, separator, bucket and user's key. */
export const PREFIXED_KEY_BYTES_MAX = KEYSPACE_NAME_BYTES_MAX + 2 + KEY_BYTES_MAX
export const VALUE_BYTES_MAX = 1 << 20
/** All keys and values of an atomic batch. */
export const BATCH_BYTES_MAX = 4 << 20
/** 100 years. Added to any timestamp, this still gives a safe integer. */
export const TTL_MS_MAX = 100 * 365 * 86_400_000
