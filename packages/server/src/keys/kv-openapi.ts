import {
  Count,
  EncodingSchema,
  ExpiresAtSchema,
  HashedSchema,
  IncrementSchema,
  MaxSumSchema,
  MinSumSchema,
  TimeoutSchema,
  TtlSchema,
  WhileSchema,
} from '@cordillera/api'
import type { ErrorCode } from '@cordillera/base'

/** Describes `/v1/kv/{key}` by hand, because `KvHandler` is not in the route table. */
export function kvPathItem(refusalsOf: (codes: readonly ErrorCode[]) => object): object {
  const refusals = (...codes: readonly ErrorCode[]): object =>
    refusalsOf([...LOGIN_ERRORS, ...KEY_ERRORS, 'KEY_EMPTY', 'STATE_DAMAGED', 'LOCK_LOST', ...codes])
  return {
    parameters: [
      {
        name: 'key',
        in: 'path',
        required: true,
        description: 'Everything after `/v1/kv/`, including slashes. Percent-decoded once.',
        schema: { type: 'string', minLength: 1 },
      },
      parameter('query', 'keyspace', 'The keyspace; by default `default`.'),
      parameter('query', 'hashed', 'true: use the hash-partitioned keyspace of this name.', HashedSchema),
      parameter('query', 'encoding', 'Encoding of the key; by default text.', EncodingSchema),
      parameter('query', 'timeoutMs', 'Timeout in milliseconds; by default 5,000.', TimeoutSchema),
      parameter('query', 'while', 'Only while this lock lasts: its `until`.', WhileSchema),
    ],
    get: read('getKey', 'Read a key', refusals('KEY_NOT_FOUND', 'VERSION_MISMATCH')),
    head: read('headKey', 'Read the version and size of a key', refusals('KEY_NOT_FOUND', 'VERSION_MISMATCH')),
    put: {
      ...write('putKey', 'Write a key', refusals(...WRITE_ERRORS, 'VALUE_TOO_LARGE'), [
        parameter('query', 'ttlMs', 'The entry expires after this many milliseconds; by default never.', TtlSchema),
        parameter('query', 'expiresAt', 'Instead of `ttlMs`: the `Expires-At` of an earlier read.', ExpiresAtSchema),
      ]),
      requestBody: { required: true, content: { '*/*': {} }, description: 'The value as raw bytes. It may be empty.' },
    },
    post: modify(
      refusals(
        ...WRITE_ERRORS,
        'NOT_AN_INTEGER',
        'OUT_OF_BOUNDS',
        'KEY_NOT_FOUND',
        'VALUE_TOO_LARGE',
        'UPGRADE_PENDING',
      ),
    ),
    delete: write('deleteKey', 'Delete a key, whether it exists or not', refusals(...WRITE_ERRORS)),
  }
}

export const LOGIN_ERRORS = ['UNAUTHENTICATED', 'PERMISSION_DENIED'] as const
export const KEY_ERRORS = ['BAD_ENCODING', 'KEY_TOO_LARGE'] as const
export const WRITE_ERRORS = ['VERSION_MISMATCH', 'IDEMPOTENCY_KEY_REUSED', 'OUTCOME_UNKNOWN'] as const

const STRING = { type: 'string' }
const EXPIRES_AT = { 'Expires-At': { description: 'Only if the entry expires.', schema: ExpiresAtSchema } }
const ETAG = { ETag: { description: 'The version, in quotes.', schema: STRING } }

function read(operationId: string, summary: string, refusals: object): object {
  const content = operationId === 'headKey' ? {} : { content: { 'application/octet-stream': {} } }
  return {
    operationId,
    tags: ['keys'],
    summary,
    parameters: [
      parameter('query', 'maxStalenessMs', 'Ask the nearest replica, which may lag by this many milliseconds.', Count),
      parameter('header', 'If-Match', 'Answer only if the key has one of these versions.'),
      parameter('header', 'If-None-Match', 'Answer only if the key has none of these versions.'),
    ],
    responses: {
      200: { description: 'The raw value.', headers: { ...ETAG, ...EXPIRES_AT }, ...content },
      304: { description: 'The key still has a version in `If-None-Match`.', headers: ETAG },
      ...refusals,
    },
  }
}

function modify(refusals: object): object {
  const operation = write('modifyKey', 'Add to a counter, or renew a time to live', refusals, [
    parameter('query', 'add', 'Add this number to the counter. An absent key counts as 0.', IncrementSchema),
    parameter('query', 'min', 'With `add`: the lowest sum that it may leave.', MinSumSchema),
    parameter('query', 'max', 'With `add`: the highest sum that it may leave.', MaxSumSchema),
    parameter('query', 'ttlMs', 'With `add`: the time to live of a counter that this call creates.', TtlSchema),
    parameter('query', 'touch', 'Instead of `add`: the new time to live of a value of up to 4 KiB.', TtlSchema),
  ])
  const sum = { description: 'The sum, as decimal text.', content: { 'text/plain': {} } }
  return { ...operation, responses: { 200: sum, ...operation.responses } }
}

function write(operationId: string, summary: string, refusals: object, parameters: readonly object[] = []) {
  const once = 'A retry with the same idempotency key within 10 minutes gets the first answer.'
  return {
    operationId,
    tags: ['keys'],
    summary,
    parameters: [
      ...parameters,
      parameter('header', 'If-Match', 'Write only if the key has this version. `*`: only if it exists.'),
      parameter('header', 'If-None-Match', '`*`: write only if the key does not exist.', { ...STRING, const: '*' }),
      parameter('header', 'Idempotency-Key', once, { type: 'string', minLength: 1, maxLength: 257 }),
    ],
    responses: { 204: { description: 'The write is durable on a quorum.', headers: ETAG }, ...refusals },
  }
}

function parameter(place: 'query' | 'header', name: string, description: string, schema: object = STRING): object {
  return { name, in: place, required: false, description, schema }
}
