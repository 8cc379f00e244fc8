import { STALLED_CLIENT_MS } from '@cordillera/base'

/** The limits of the HTTP API. Those of keys and values are in `@cordillera/ranges`. */

export const defaultHttpLimits = {
  /** At the limit, a new connection replaces an idle one, or is closed if all are busy. */
  connectionsMax: 20_000,
  /** The request line and all headers. Must fit the largest key when it is percent-encoded. */
  headBytesMax: 64 * 1024,
  headTimeoutMs: 15_000,
  stalledMs: STALLED_CLIENT_MS,
  /** Longer than the minute for which proxies keep idle connections. */
  keepAliveMs: 65_000,
  /** How often `node:http` checks its timeouts. */
  sweepMs: 5_000,
}
export type HttpLimits = Readonly<typeof defaultHttpLimits>

/** The part of the memory and of the connections that is meant for clients without a login. */
export const STRANGERS_SHARE = 1 / 16

export const HEADERS_MAX = 1_000
export const DEFAULT_TIMEOUT_MS = 5_000
export const RETRY_AFTER_MS = 1_000

export const COMMAND_BODY_BYTES_MAX = 64 * 1024
/** Fits the largest batch in base64url. */
export const BATCH_BODY_BYTES_MAX = 72 << 20
/** A client that sends more of a refused body is disconnected. */
export const DISCARDED_BYTES_MAX = 128 << 20

export const DEFAULT_PAGE_ENTRIES = 1_000
export const PAGE_BYTES_MAX = 8 << 20
export const GET_MANY_BODY_BYTES_MAX = 256 * 1024
/** Fits the largest value. */
export const GET_MANY_BYTES_MAX = 16 << 20

/** The unanswered requests of one connection. */
export const PIPELINE_DEPTH_MAX = 64
/** While the router holds this many operations, each connection runs only one request at a time. */
export const PIPELINED_OPERATIONS_MAX = 768
