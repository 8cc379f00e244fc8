import { encodeDescriptor, PREFIXED_KEY_BYTES_MAX } from '@cordillera/ranges'
import { tryParseJson } from '@cordillera/router'
import { defineRpc, type Infer, parse, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { hex128 } from '../joining/bootstrap-document.js'
import { membersSchema } from '../joining/join-messages.js'

/**
 * A client that knows only an address sends this as a one-shot request, and gets a {@link Welcome}.
 */
export const GREETING = new TextEncoder().encode('{"client":1}')

export type Welcome = Infer<typeof welcomeSchema>
const welcomeSchema = v.object({
  clusterId: hex128,
  members: membersSchema,
  /** The node that answers. */
  nodeId: schema.nodeId,
  /** The other nodes that it can relay a connection to. */
  hears: v.array(v.object({ nodeId: schema.nodeId, incarnation: schema.count })),
})

export function isGreeting(bytes: Uint8Array): boolean {
  return Buffer.compare(bytes, GREETING) === 0
}

export function encodeWelcome(welcome: Welcome): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(welcome))
}

export function decodeWelcome(bytes: Uint8Array): Welcome {
  return parse(welcomeSchema, tryParseJson(bytes), 'CORRUPT', 'welcome message')
}

export const NEW_TIMESTAMP = defineRpc({
  name: 'timestamp',
  request: v.null(),
  reply: schema.count,
  allowed: 'all-clients',
})

export const WELCOME = defineRpc({
  name: 'welcome',
  request: v.null(),
  reply: welcomeSchema,
  allowed: 'all-clients',
})

/** Replaces the token of a connection. It is the only call that needs no valid login. */
export const LOG_IN = defineRpc({
  name: 'log-in',
  request: v.pipe(v.string(), v.maxLength(256)),
  reply: schema.nothing,
  allowed: 'all-clients',
})

/** Rejects unless the client may write the whole span. */
export const CHECK_WRITABLE = defineRpc({
  name: 'check-writable',
  request: v.object({ start: v.string(), end: v.string() }),
  reply: schema.nothing,
  allowed: 'all-clients',
})

/** With bounds of 4 KiB, the longest keys, a page takes 2 MiB and fits into one message. */
export const SPANS_MAX = 256

/** A page of the spans that the client may read, starting with the first that ends after the key. */
export const READABLE_SPANS = defineRpc({
  name: 'readable-spans',
  request: v.string(),
  reply: v.pipe(v.array(v.object({ start: v.string(), end: v.nullable(v.string()) })), v.maxLength(SPANS_MAX)),
  allowed: 'all-clients',
})

/** `leader` is 0 if it is unknown. */
export type RangeWithLeader = Infer<typeof rangeWithLeader>
const rangeWithLeader = v.object({ descriptor: schema.descriptor, leader: schema.count })

/** Most clusters fit into one page, and a larger one is not sent whole for each lookup. */
export const RANGES_MAX = 1_000

/** The page of the node's routing cache that has the key. It serves scans in both directions. */
export const RANGES = defineRpc({
  name: 'ranges',
  request: v.string(),
  reply: v.pipe(v.array(rangeWithLeader), v.maxLength(RANGES_MAX)),
  encodeReply: (ranges, protocol) =>
    ranges.map(({ descriptor, leader }) => ({ descriptor: encodeDescriptor(descriptor, protocol), leader })),
  allowed: 'all-clients',
})

/** With keys of 4 KiB, the longest, a report takes about 256 KiB. */
export const CONTENTION_ENTRIES_MAX = 64
/** Far above what one client can count in half a minute. Sums of such figures stay finite. */
const contentionFigure = v.pipe(schema.amount, v.maxValue(1e12))

/**
 * A client's queues and reruns are invisible to nodes, so it reports them. A node counts an entry
 * only if the client's user may write and has a grant for the key. A lost call loses its counts.
 */
export const REPORT_CONTENTION = defineRpc({
  name: 'report-contention',
  request: v.pipe(
    v.array(
      v.object({
        key: v.pipe(v.string(), v.maxLength(PREFIXED_KEY_BYTES_MAX + 1)),
        conflicts: contentionFigure,
        reruns: contentionFigure,
        waits: contentionFigure,
        waitedMs: contentionFigure,
      }),
    ),
    v.maxLength(CONTENTION_ENTRIES_MAX),
  ),
  reply: schema.nothing,
  allowed: 'all-clients',
})

/** Asks a client to report its snapshots to the oracle now. A lost call only costs time. */
export const REPORT_SNAPSHOTS = defineRpc({ name: 'report-snapshots', request: v.null(), reply: schema.nothing })

/**
 * Rejects with `UPGRADE_PENDING` unless the node has reached the protocol. A standalone node raises
 * it first. The frame of the reply then raises the client's protocol.
 */
export const NEED_PROTOCOL = defineRpc({
  name: 'need-protocol',
  request: v.object({ needed: schema.count, feature: v.pipe(v.string(), v.maxLength(256)) }),
  reply: schema.nothing,
  allowed: 'all-clients',
})

/** Makes the acknowledged writes durable. Only a standalone node handles it. */
export const SYNC = defineRpc({ name: 'sync', request: v.null(), reply: schema.nothing, allowed: 'all-clients' })
