import { GET_MANY_KEYS_MAX, GetManyBody, GetManyQuery, GetManySchema } from '@cordillera/api'
import { CordilleraError, type Key, type MemoryReservation, REQUEST_TIMEOUT_MS, type Version } from '@cordillera/base'
import { keyspacePrefix, type ScanEntry } from '@cordillera/ranges'
import type { FastifyReply } from 'fastify'
import { GET_MANY_BODY_BYTES_MAX, GET_MANY_BYTES_MAX } from '../limits.js'
import { refuseTrailers } from '../messages/conditions.js'
import { decodeJsonKey } from '../messages/key-codec.js'
import { type BodyLimit, readBody } from '../messages/request-body.js'
import { type ApiRequest, type ApiRoute, route } from '../routing/api-route.js'
import { checkedBody, parseJsonBody } from '../routing/json-body.js'
import type { ServerDeps } from '../server-deps.js'
import { chosenKeyspace, DEFAULT_CHOICE, storedKey } from './keyspace-parameter.js'
import { KEY_ERRORS } from './kv-openapi.js'
import { type EntryFormat, entriesJson } from './scan.js'
import { ENTRY_BYTES, sendJson } from './scan-route.js'

const BODY = { schema: GetManyBody, examples: { accounts: { keys: ['accounts/1', 'accounts/2'] } } }
const BODY_LIMIT: BodyLimit = { bytesMax: GET_MANY_BODY_BYTES_MAX, code: 'BATCH_TOO_LARGE' }

export function getManyRoute(deps: ServerDeps): ApiRoute {
  return route({
    method: 'POST',
    path: '/v1/get-many',
    operationId: 'getMany',
    tag: 'keys',
    audience: 'user',
    summary: 'Read several keys from one snapshot',
    description: `The snapshot includes every write that was acknowledged before the request. The body can have at most ${GET_MANY_BODY_BYTES_MAX >> 10} KiB, and the values together ${GET_MANY_BYTES_MAX >> 20} MiB.`,
    query: GetManyQuery,
    body: BODY,
    readsBody: true,
    answers: { 200: { description: 'One item for each key, in the same order.', schema: GetManySchema } },
    refusals: [...KEY_ERRORS, 'BATCH_TOO_LARGE', 'SNAPSHOT_EXPIRED'],
    handle: (request, reply, memory) => getMany(request, reply, memory, deps),
  })
}

type GetManyRequest = ApiRequest<typeof GetManyQuery, typeof GetManyBody>

async function getMany(
  request: GetManyRequest,
  reply: FastifyReply,
  memory: MemoryReservation,
  deps: ServerDeps,
): Promise<unknown> {
  const { requestGate, clock, slicer } = deps
  const { keyspace, hashed, encoding = 'text', timeoutMs = REQUEST_TIMEOUT_MS } = request.query
  const format: EntryFormat = { encoding, values: true, ...(chosenKeyspace(keyspace, hashed) ?? DEFAULT_CHOICE) }
  const keys = keysOf(await readBody(request.raw, memory, BODY_LIMIT, clock.now() + timeoutMs), format)
  refuseTrailers(request.raw)
  const router = requestGate.admit(request.raw, keys, 'snapshot', timeoutMs)
  const deadlineMs = clock.now() + timeoutMs
  await memory.hold(keys.length * ENTRY_BYTES, deadlineMs)
  const json = await memory.holdGrowing(deadlineMs, async (count) => {
    const entries = keys.map((): ScanEntry | null => null)
    let valueBytes = 0
    let largestBytes = 0
    const version = await router.getMany(keys, deadlineMs, (index, found) => {
      const { length } = found.value
      valueBytes += length
      if (valueBytes > GET_MANY_BYTES_MAX) return tooLarge(`${GET_MANY_BYTES_MAX} bytes of values`)
      try {
        // The value that is being sent is also held as text.
        count(length + Math.max(0, length - largestBytes))
      } catch (refusal) {
        return refusal as CordilleraError
      }
      largestBytes = Math.max(largestBytes, length)
      entries[index] = { key: keys[index]!, ...found }
      return undefined
    })
    return jsonOf(format, entries, version)
  })
  return sendJson(reply, json, memory.bytes, slicer)
}

function keysOf(bytes: Uint8Array, { keyspace, hashed, encoding }: EntryFormat): Key[] {
  const body = parseJsonBody(bytes) as { readonly keys?: unknown } | undefined
  if (Array.isArray(body?.keys) && body.keys.length > GET_MANY_KEYS_MAX) throw tooLarge(`${GET_MANY_KEYS_MAX} keys`)
  const { keys } = checkedBody(BODY, body) as GetManyRequest['body']
  const prefix = keyspacePrefix(keyspace, hashed)
  return keys.map((key) => storedKey(prefix, hashed, decodeJsonKey(key, encoding)))
}

function* jsonOf(format: EntryFormat, entries: readonly (ScanEntry | null)[], version: Version): Generator<string> {
  const rest = yield* entriesJson(format, entries)
  yield `${rest}],"version":${version}}`
}

function tooLarge(limit: string): CordilleraError {
  return new CordilleraError('BATCH_TOO_LARGE', { detail: `one request can read at most ${limit}; ask for fewer keys` })
}
