import { Buffer } from 'node:buffer'
import { createHash } from 'node:crypto'
import { type Clock, CordilleraError, type Key } from '@cordillera/base'
import {
  BATCH_BYTES_MAX,
  DEFAULT_KEYSPACE,
  guardedBy,
  keyspacePrefix,
  type Mutation,
  spreadKey,
} from '@cordillera/ranges'
import type { FastifyRequest } from 'fastify'
import { type Static, Type } from 'typebox'
import { KeyspaceSchema } from './admin-schemas.js'
import type { ApiRoute } from './api-route.js'
import { BATCH_OPERATIONS_MAX, BatchBody, type BatchOp, operationLimit, operationsOf } from './batch-body.js'
import { refuseTrailers } from './conditions.js'
import type { Gate } from './gate.js'
import { type HeldBytes, overloaded } from './held-bytes.js'
import { idempotencyOf, parseIdempotencyKey } from './idempotency.js'
import { decodeKey, type Encoding } from './key-codec.js'
import { chosenKeyspace } from './keyspace-parameter.js'
import { DEFAULT_TIMEOUT_MS } from './kv-handler.js'
import { EncodingSchema, SpreadSchema, TimeoutSchema } from './operator-schemas.js'
import type { BodyLimit, RequestBodies } from './request-body.js'
import type { WorkTurns } from './work-turns.js'

/** Writes that take effect together, over any keys. */
export const BatchQuery = Type.Object(
  {
    keyspace: Type.Optional(KeyspaceSchema),
    spread: Type.Optional(SpreadSchema),
    encoding: Type.Optional(EncodingSchema),
    timeoutMs: Type.Optional(TimeoutSchema),
  },
  { additionalProperties: false },
)
type BatchQuery = Static<typeof BatchQuery>

const BatchSchema = Type.Object({
  version: Type.Integer({ minimum: 1, description: 'The version of every key that was written.' }),
})

/** 4 MiB of keys and values, in the longest spelling that JSON has for them. */
const BODY_LIMIT: BodyLimit = { bytesMax: 32 << 20, code: 'BATCH_TOO_LARGE' }

export interface BatchPorts {
  readonly gate: Gate
  readonly clock: Clock
  readonly held: HeldBytes
  readonly bodies: RequestBodies
  readonly turns: WorkTurns
}

export function batchRoute(ports: BatchPorts): ApiRoute {
  return {
    method: 'POST',
    path: '/v1/batch',
    operationId: 'writeBatch',
    tag: 'keys',
    summary: 'Write several keys atomically',
    description:
      'All operations take effect, or none, even across ranges. With `Idempotency-Key`, a retry gets the first answer if its first key is the same. Keys and values together have at most 4 MiB.',
    query: BatchQuery,
    body: {
      schema: BatchBody,
      examples: {
        transfer: {
          ops: [
            { op: 'put', key: 'accounts/1', value: '70' },
            { op: 'put', key: 'accounts/2', value: '130' },
            { op: 'put', key: 'transfers/7', value: '', ifVersion: 0, ttlMs: 86_400_000 },
          ],
        },
      },
    },
    readsBody: true,
    takesIdempotencyKey: true,
    answers: { 200: { description: 'All operations took effect.', schema: BatchSchema } },
    refusals: [
      ...(['BAD_ENCODING', 'KEY_EMPTY', 'VERSION_MISMATCH', 'KEY_TOO_LARGE', 'VALUE_TOO_LARGE'] as const),
      ...(['BATCH_TOO_LARGE', 'IDEMPOTENCY_KEY_REUSED', 'OVERLOADED', 'OUTCOME_UNKNOWN', 'DISK_FULL'] as const),
    ],
    handle: (request) => writeBatch(request, ports),
  }
}

async function writeBatch(request: FastifyRequest, ports: BatchPorts): Promise<object> {
  const { gate, clock, held, bodies, turns } = ports
  gate.nodeForData(clock.now())
  const body = await bodies.read(request.raw, { ...BODY_LIMIT, inspect: operationLimit() })
  refuseTrailers(request.raw)
  const deadlineMs = clock.now() + ((request.query as BatchQuery).timeoutMs ?? DEFAULT_TIMEOUT_MS)
  const heldBytes = body.length + Math.min(PARSED_TIMES * body.length, PARSED_BYTES_MAX)
  if (!held.tryReserve(heldBytes)) throw overloaded()
  try {
    const { mutations, idempotency } = await readBatch(request, body, turns)
    return { version: await gate.node().router.transactions.write(mutations, deadlineMs, idempotency) }
  } finally {
    held.release(heldBytes)
  }
}

/** Memory of small parsed operations, relative to their text. */
const PARSED_TIMES = 10
const PARSED_BYTES_MAX = BATCH_BYTES_MAX + 512 * BATCH_OPERATIONS_MAX

interface Batch {
  readonly mutations: readonly Mutation[]
  readonly idempotency: Uint8Array | undefined
}

async function readBatch({ headers, query }: FastifyRequest, body: Uint8Array, turns: WorkTurns): Promise<Batch> {
  const { timeoutMs: _, ...options } = query as BatchQuery
  const toMutation = mutationsIn(options)
  const field = headers['idempotency-key'] as string | undefined
  const idempotencyKey = field === undefined ? undefined : parseIdempotencyKey(field)
  const fingerprint = idempotencyKey === undefined ? undefined : createHash('sha256')
  const mutations: Mutation[] = []
  let bytes = 0
  for await (const ops of operationsOf(body, turns)) {
    for (const op of ops) {
      const mutation = toMutation(op)
      bytes += mutation.key.length + (mutation.kind === 'put' ? mutation.value.length : 0)
      mutations.push(mutation)
      fingerprint?.update(`${JSON.stringify(op)}\n`)
    }
    // This includes keyspace prefixes. They cannot be half of the size.
    if (bytes > 2 * BATCH_BYTES_MAX) {
      const detail = `a batch can have at most ${BATCH_BYTES_MAX} bytes of keys and values`
      throw new CordilleraError('BATCH_TOO_LARGE', { detail })
    }
  }
  if (idempotencyKey === undefined || fingerprint === undefined) return { mutations, idempotency: undefined }
  const asked = { method: 'POST', condition: JSON.stringify(options), body: fingerprint.digest() }
  return { mutations, idempotency: idempotencyOf(mutations[0]!.key, idempotencyKey, asked) }
}

function mutationsIn(query: BatchQuery): (op: BatchOp) => Mutation {
  const { keyspace = DEFAULT_KEYSPACE, spread = false } = chosenKeyspace(query.keyspace, query.spread) ?? {}
  const prefix = keyspacePrefix(keyspace, spread)
  return (op) => {
    const encoding = op.encoding ?? query.encoding ?? 'text'
    const user = keyOf(op, encoding)
    const key = spread ? spreadKey(prefix, user) : prefix + user
    if (op.op === 'del') return { kind: 'delete', key, ...guardedBy({ ifVersion: op.ifVersion }) }
    return { kind: 'put', key, value: bytesOf(op.value, encoding), ...guardedBy(op) }
  }
}

function keyOf({ key: text }: BatchOp, encoding: Encoding): Key {
  const key = decodeKey(encoding === 'text' ? utf8Of(text).toString('latin1') : text, encoding)
  if (key.length > 0) return key
  throw new CordilleraError('KEY_EMPTY', { detail: 'a key has at least one byte' })
}

function bytesOf(text: string, encoding: Encoding): Uint8Array {
  if (encoding === 'text') return utf8Of(text)
  return Buffer.from(decodeKey(text, encoding, Number.POSITIVE_INFINITY), 'latin1')
}

/** Half of a surrogate pair is no character, and would silently become another one. */
function utf8Of(text: string): Buffer {
  if (!LONE_SURROGATE.test(text)) return Buffer.from(text, 'utf8')
  throw new CordilleraError('BAD_ENCODING', { detail: 'half of a surrogate pair; give bytes with encoding base64url' })
}

const LONE_SURROGATE = /\p{Surrogate}/u
