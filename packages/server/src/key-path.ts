import type { ErrorCode } from '@cordillera/base'
import { EncodingSchema, SpreadSchema, TimeoutSchema, TtlSchema } from './operator-schemas.js'

/**
 * `/v1/kv/{key}` for the OpenAPI document, by hand: it runs beside the routes from which the rest is made. What
 * `kv-handler.ts` takes and answers, in the same order.
 */
export function keyPath(refusalsOf: (codes: readonly ErrorCode[]) => object): object {
  const refusals = (...codes: readonly ErrorCode[]): object => refusalsOf([...OF_ALL, ...codes])
  return {
    parameters: [
      {
        name: 'key',
        in: 'path',
        required: true,
        description: 'Everything after `/v1/kv/`, including slashes. Percent-decoded once.',
        schema: { type: 'string', minLength: 1 },
      },
      parameter('query', 'keyspace', 'The keyspace; by default `default`.', { type: 'string' }),
      parameter('query', 'spread', 'true: use the hash-partitioned keyspace of this name.', SpreadSchema),
      parameter('query', 'encoding', 'Encoding of the key; by default text.', EncodingSchema),
      parameter('query', 'timeoutMs', 'Milliseconds; by default 5,000.', TimeoutSchema),
    ],
    get: read('getKey', 'Read a key', refusals('KEY_NOT_FOUND', 'VERSION_MISMATCH')),
    head: read('headKey', 'Read the version and size of a key', refusals('KEY_NOT_FOUND', 'VERSION_MISMATCH')),
    put: {
      ...write('putKey', 'Write a key', refusals(...OF_WRITES, 'VALUE_TOO_LARGE'), [
        parameter('query', 'ttlMs', 'The entry expires after this many milliseconds; by default never.', TtlSchema),
      ]),
      requestBody: { required: true, content: { '*/*': {} }, description: 'The value as raw bytes. It may be empty.' },
    },
    delete: write('deleteKey', 'Delete a key, whether it exists or not', refusals(...OF_WRITES)),
  }
}

const OF_ALL: readonly ErrorCode[] = [
  'BAD_REQUEST',
  'BAD_ENCODING',
  'KEY_EMPTY',
  'KEY_TOO_LARGE',
  'OVERLOADED',
  'INTERNAL',
  'STATE_DAMAGED',
  'UNAVAILABLE',
]

const OF_WRITES = ['VERSION_MISMATCH', 'IDEMPOTENCY_KEY_REUSED', 'OUTCOME_UNKNOWN'] as const

const ETAG = { ETag: { description: 'The version, in quotes.', schema: { type: 'string' } } }

function read(operationId: string, summary: string, refusals: object): object {
  const content = operationId === 'headKey' ? {} : { content: { 'application/octet-stream': {} } }
  return {
    operationId,
    tags: ['keys'],
    summary,
    parameters: [
      parameter('header', 'If-Match', 'Answer only if the key has one of these versions.', { type: 'string' }),
      parameter('header', 'If-None-Match', 'Answer only if the key has none of these versions.', { type: 'string' }),
    ],
    responses: {
      200: { description: 'The raw value.', headers: ETAG, ...content },
      304: { description: 'The key still has a version in `If-None-Match`.', headers: ETAG },
      ...refusals,
    },
  }
}

function write(operationId: string, summary: string, refusals: object, parameters: readonly object[] = []): object {
  const once = 'A retry with the same value within 10 minutes gets the first answer.'
  return {
    operationId,
    tags: ['keys'],
    summary,
    parameters: [
      ...parameters,
      parameter('header', 'If-Match', 'Write only if the key has this version. `*`: only if it exists.', {
        type: 'string',
      }),
      parameter('header', 'If-None-Match', '`*`: write only if the key does not exist.', {
        type: 'string',
        const: '*',
      }),
      parameter('header', 'Idempotency-Key', once, { type: 'string', minLength: 1, maxLength: 257 }),
    ],
    responses: { 204: { description: 'Done, and durable on a majority.', headers: ETAG }, ...refusals },
  }
}

function parameter(place: 'query' | 'header', name: string, description: string, schema: object): object {
  return { name, in: place, required: false, description, schema }
}
