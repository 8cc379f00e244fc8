import { HTTP_KEEP_ALIVE_MS, STALLED_CLIENT_MS } from '@cordillera/base'

// The limits of the HTTP API. Those of keys and values are in `@cordillera/ranges`.

/** The limits and timeouts of the HTTP port's connections. */
export interface HttpLimits {
  /** At the limit, a new connection replaces an idle one, or is closed if all are busy. */
  readonly connectionsMax: number
  /** The request line and all headers. Must fit the largest key when it is percent-encoded. */
  readonly headBytesMax: number
  /** The time that a client gets to send the request line and all headers. */
  readonly headTimeoutMs: number
  /** A client is disconnected if the node waits for it and no bytes move for this long. */
  readonly stalledMs: number
  /** How long an idle connection stays open. */
  readonly keepAliveMs: number
  /** How often `node:http` checks its timeouts. */
  readonly sweepMs: number
}

export const defaultHttpLimits: HttpLimits = {
  connectionsMax: 20_000,
  headBytesMax: 64 * 1024,
  /** Allows for lost packets on a slow link, and soon frees connections that send nothing. */
  headTimeoutMs: 15_000,
  stalledMs: STALLED_CLIENT_MS,
  keepAliveMs: HTTP_KEEP_ALIVE_MS,
  /** A timeout fires up to this late, and the default of 30 s would triple `headTimeoutMs`. */
  sweepMs: 5_000,
}

/** The part of the memory and of the connections that is meant for clients without a login. */
export const UNAUTHENTICATED_FRACTION = 1 / 16

/** Far more than clients and proxies send. `node:http` would drop an excess silently. */
export const HEADERS_MAX = 1_000
/** `Retry-After` counts whole seconds, and this is the shortest pause that it can ask for. */
export const RETRY_AFTER_MS = 1_000

/** Such a body is parsed in one step, so it must be small. It still fits several long keys. */
export const COMMAND_BODY_BYTES_MAX = 64 * 1024
/** Fits the largest batch in base64url. */
export const BATCH_BODY_BYTES_MAX = 72 << 20
/**
 * A client that sends more of a refused body is disconnected. It exceeds the largest valid body, so
 * its sender still gets the refusal.
 */
export const DISCARDED_BYTES_MAX = 128 << 20

/** Spreads the cost of a request over many entries, and keeps a page of small ones small. */
export const DEFAULT_PAGE_ENTRIES = 1_000
/** A page stays in memory until it is sent, so large values end it before its limit does. */
export const PAGE_BYTES_MAX = 8 << 20
/** Fits the most keys of one request at about 250 bytes each. */
export const GET_MANY_BODY_BYTES_MAX = 256 * 1024
/** Fits the largest value. */
export const GET_MANY_BYTES_MAX = 16 << 20

/**
 * The unanswered requests of one connection. Enough to share syncs, but only a small part of
 * `PIPELINED_OPERATIONS_MAX`.
 */
export const PIPELINE_DEPTH_MAX = 64
/**
 * While the router holds this many operations, each connection runs only one request at a time.
 * This is below the point where the router refuses any.
 */
export const PIPELINED_OPERATIONS_MAX = 768
