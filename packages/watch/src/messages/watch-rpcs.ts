import { areInOrder, type Change, SYSTEM_SPAN } from '@cordillera/ranges'
import { defineRpc, type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/**
 * A node answers a long poll after this long, even if nothing has happened. Each side thus
 * detects a dead partner, at the cost of one call per period while idle.
 */
export const LONG_POLL_MS = 5_000
/**
 * After this long without a call, a node forgets what it kept for the caller. A caller can lose one
 * call to its timeout and still return in time.
 */
export const CALLER_EXPIRY_MS = 3 * LONG_POLL_MS
/** The most that a link's backlog adds to a wait. At 1 Mbit/s, that is time for over 30 MiB. */
export const BACKED_UP_MS_MAX = 300_000
/**
 * The usual size of one page of changes. A page always holds whole versions. Larger pages would
 * save few round trips, and take more memory for each reader.
 */
export const PAGE_BYTES = 1 << 20
/**
 * With the most spans each, this many reads stay within the limit on the items in a client's
 * message.
 */
export const READS_PER_CALL_MAX = 32
/** Each watch takes memory on a node. A node with 1 GiB has room for one user with this many. */
export const WATCHES_PER_CLIENT_MAX = 16_384
/** A watch in a hashed keyspace has one span in each of the 16 buckets. */
const SPANS_PER_WATCH_MAX = 16

const version = schema.count
const { bound } = schema
const span = { start: bound, end: bound }
const userSpans = v.pipe(
  v.array(v.object(span)),
  v.check((spans) => areInOrder([SYSTEM_SPAN, ...spans])),
)

/**
 * Lists of changes. If `ticket` is not 0, `bytes` is only the first chunk. See `ChunkedReplies`.
 */
export type ChunkedPayload = v.InferOutput<typeof payload>
const bytes = v.custom<Uint8Array>((value) => value instanceof Uint8Array)
const payload = v.object({ bytes, length: schema.count, ticket: schema.count })

export const PAYLOAD_CHUNK = defineRpc({
  name: 'payload-chunk',
  request: v.object({ ticket: schema.id, offset: schema.count }),
  reply: bytes,
  allowed: 'all-clients',
  timeoutMs: LONG_POLL_MS,
})

/** Asks for the changes in a span list, after each span's `since` and up to an issued timestamp. */
export type ChangeQuery = Infer<typeof query>
const query = v.object({
  spans: v.array(v.object({ ...span, since: version })),
  through: version,
  values: v.boolean(),
  /** Followers answer too, because a leader lacks some of the history. */
  asksFollowers: v.boolean(),
})

/**
 * One replica's knowledge of a span after `since`.
 *
 * - `complete`: the answer has all changes up to `through`.
 * - `locked`: the same, and an intent keeps it from going further.
 * - `missing`: this replica lacks changes, but another one may have them.
 * - `unrecorded`: the range began to record the span later.
 */
export type AnswerPart = Infer<typeof part>
const part = v.object({
  ...span,
  since: version,
  through: version,
  status: v.picklist(['complete', 'locked', 'missing', 'unrecorded']),
  rangeId: schema.rangeId,
  replicas: schema.count,
  isLeader: v.boolean(),
})

export interface QueryAnswer {
  /** A span list. */
  readonly parts: readonly AnswerPart[]
  readonly changes: readonly Change[]
}

export const NO_ANSWER: QueryAnswer = { parts: [], changes: [] }

export type PackedAnswers = Infer<typeof answers>
const answers = v.object({ parts: v.array(v.array(part)), payload })

/** A range, and the id and term of the caller's replica, read after each `through` was issued. */
export type CallerTerm = Infer<typeof callerTerm>
const callerTerm = v.tuple([schema.rangeId, schema.count, schema.count])

export const CHANGES = defineRpc({
  name: 'changes',
  request: v.object({ queries: v.array(query), terms: v.array(callerTerm) }),
  reply: answers,
  timeoutMs: 2 * LONG_POLL_MS,
})

/** The state of a replica that records changes. Only a leader can be `idle`. */
export type ReplicaActivityReport = Infer<typeof report>
const report = v.object({
  replicaId: schema.count,
  term: schema.count,
  idle: v.optional(v.object({ voters: v.array(schema.count), spans: query.entries.spans })),
})

/**
 * Raises the max read timestamp of all idle leaders to an issued timestamp. Returns the reports
 * that have changed since the reply with `ticket`. With `isFirst`, all earlier reports are void
 * instead.
 */
export const IDLE_RANGES = defineRpc({
  name: 'idle-ranges',
  request: v.object({ through: version, ticket: schema.count }),
  reply: v.object({
    ticket: schema.count,
    isFirst: v.boolean(),
    reports: v.array(v.tuple([schema.rangeId, v.nullable(report)])),
    hasMore: v.boolean(),
  }),
  timeoutMs: 2 * LONG_POLL_MS,
})

/** A hint that there are changes up to `version`. Null stands for any keys. */
export type ChangeNotification = Pick<Infer<typeof CHANGED.reply>, 'version' | 'keys'>

/**
 * The query that a span feed would send after its next notification, up to that notification's
 * version.
 */
export type StandingQuery = Infer<typeof standingQuery>
const standingQuery = v.pick(query, ['spans', 'values'])

/**
 * Waits for changes in ranges that the callee leads. It replaces the caller's long poll. With
 * `isFirst`, the caller may have missed notifications. The reply may answer the standing queries.
 */
export const CHANGED = defineRpc({
  name: 'changed',
  request: v.object({ spans: userSpans, isFirst: v.boolean(), standing: v.array(standingQuery) }),
  reply: v.object({ version, keys: v.nullable(v.array(v.string())), answers: v.optional(answers) }),
  timeoutMs: 2 * LONG_POLL_MS,
})

/**
 * Starts a client's reads, and waits until any of its reads has ended. It replaces the client's
 * long poll. A new `session` abandons the earlier reads.
 */
export const WATCH = defineRpc({
  name: 'watch',
  request: v.object({
    session: schema.count,
    reads: v.pipe(
      v.array(
        v.object({
          id: schema.count,
          spans: v.pipe(userSpans, v.maxLength(SPANS_PER_WATCH_MAX)),
          values: v.boolean(),
          since: v.nullable(version),
          wanted: version,
          renewals: v.optional(v.boolean()),
        }),
      ),
      v.maxLength(READS_PER_CALL_MAX),
    ),
  }),
  reply: v.object({
    results: v.array(
      v.object({
        id: schema.count,
        through: version,
        heldBy: v.optional(v.object({ rangeId: schema.count, reason: v.picklist(['transaction', 'unavailable']) })),
        error: v.optional(v.object({ code: v.string(), detail: v.string() })),
      }),
    ),
    payload,
  }),
  allowed: 'all-clients',
  timeoutMs: 2 * LONG_POLL_MS,
})
