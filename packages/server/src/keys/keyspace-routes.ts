import { Count, KeyspacesSchema, ScanQuery, StrictObject } from '@cordillera/api'
import { badRequest, CordilleraError, type MemoryReservation, prefixEnd, REQUEST_TIMEOUT_MS } from '@cordillera/base'
import { bucketPrefixes, keyspacePrefix, listKeyspaces } from '@cordillera/ranges'
import { Type } from 'typebox'
import { clientError } from '../messages/problem.js'
import { requireConnected } from '../messages/response.js'
import { type ApiRequest, type ApiRoute, route } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'
import { PART_BYTES_MAX, restOf, scanOf, scanPart, storedSpanOf } from './scan.js'

const { keyspace, hashed, wholeParts, encoding, timeoutMs } = ScanQuery.properties

const DeleteQuery = StrictObject({
  keyspace,
  hashed,
  prefix: Type.Optional(Type.String({ description: 'Delete the keys with this prefix. It must not be empty.' })),
  wholeParts,
  all: Type.Optional(Type.Boolean({ description: 'true, instead of `prefix`: delete every key of the keyspace.' })),
  encoding,
  timeoutMs,
})

export function keyspaceRoutes(deps: ServerDeps): ApiRoute[] {
  const { requestGate, clock, logins } = deps
  return [
    {
      method: 'GET',
      path: '/v1/keyspaces',
      operationId: 'listKeyspaces',
      tag: 'keys',
      audience: 'user',
      summary: 'List the keyspaces in which the caller can read an entry',
      answers: { 200: { description: 'The keyspaces, in order.', schema: KeyspacesSchema } },
      handle: async ({ raw }) => {
        const router = requestGate.admit(raw, [{ start: '', end: null }], 'snapshot', REQUEST_TIMEOUT_MS)
        const spans = logins?.of(raw).readableSpans()
        return { keyspaces: await listKeyspaces((plan) => router.scan(plan, clock.now() + REQUEST_TIMEOUT_MS), spans) }
      },
    },
    route({
      method: 'DELETE',
      path: '/v1/kv',
      operationId: 'deletePrefix',
      tag: 'keys',
      audience: 'user',
      summary: 'Delete the keys with a prefix',
      description:
        'Deletes the keys that one snapshot sees, in several batches, and `timeoutMs` applies to each. It is not atomic: after an error, send it again. It stops if the client disconnects. It needs a write grant for the whole prefix.',
      query: DeleteQuery,
      answers: { 200: { description: 'The keys are deleted.', schema: Type.Object({ deleted: Count }) } },
      refusals: ['BAD_ENCODING', 'KEY_TOO_LARGE', 'SNAPSHOT_EXPIRED', 'OUTCOME_UNKNOWN'],
      handle: (request, _, memory) => deletePrefix(request, memory, deps),
    }),
  ]
}

async function deletePrefix(
  { raw, query }: ApiRequest<typeof DeleteQuery>,
  memory: MemoryReservation,
  { requestGate, clock, logins, logger }: ServerDeps,
): Promise<object> {
  const { all = false, timeoutMs = REQUEST_TIMEOUT_MS, ...selection } = query
  const scan = scanOf({ ...selection, values: false })
  if (all ? selection.prefix !== undefined : scan.start === '') {
    throw badRequest('give either a prefix that is not empty, or all=true to delete every key of the keyspace')
  }
  const span = storedSpanOf(scan)
  const router = requestGate.admit(raw, [span, span.start], 'write', timeoutMs)
  // A denied request must not delete the allowed part.
  const byBucket = scan.hashed && !all
  for (const prefix of byBucket ? bucketPrefixes(scan.keyspace) : [keyspacePrefix(scan.keyspace, scan.hashed)]) {
    logins?.of(raw).requireAccess('write', prefix + scan.start, prefixEnd(prefix + scan.start, query) ?? null)
  }
  let deleted = 0
  await memory.hold(PART_BYTES_MAX, clock.now() + timeoutMs)
  try {
    for (let rest: typeof scan | undefined = scan; rest !== undefined;) {
      const part = await scanPart(router, rest, clock.now() + timeoutMs)
      // A user who interrupts a mistaken command expects it to stop.
      requireConnected(raw)
      const deletes = part.entries.map(({ key }) => ({ kind: 'delete', key }) as const)
      if (deletes.length > 0) await router.transactions.write(deletes, clock.now() + timeoutMs)
      deleted += deletes.length
      rest = restOf(rest, part)
    }
    return { deleted }
  } catch (cause) {
    if (deleted === 0) throw cause
    // Most other codes promise that nothing was written.
    const detail = `stopped after ${deleted} keys; send the request again (${clientError(cause, logger).code})`
    throw new CordilleraError('OUTCOME_UNKNOWN', { detail, cause })
  }
}
