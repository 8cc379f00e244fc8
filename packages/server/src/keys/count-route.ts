import { type CountAnswer, CountQuery, CountSchema } from '@cordillera/api'
import { REQUEST_TIMEOUT_MS } from '@cordillera/base'
import { bucketPrefixes } from '@cordillera/ranges'
import { requireConnected } from '../messages/response.js'
import { type ApiRequest, type ApiRoute, route } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'
import { scanOf, storedSpanOf } from './scan.js'

export function countRoute(deps: ServerDeps): ApiRoute {
  return route({
    method: 'GET',
    path: '/v1/count',
    operationId: 'count',
    tag: 'keys',
    audience: 'user',
    summary: 'Count the keys of a span, in one snapshot',
    description:
      'Counts the keys that a scan would list, in steps of a few thousand, and `timeoutMs` applies to each. It needs a read grant for the whole span.',
    query: CountQuery,
    answers: { 200: { description: 'The number of keys.', schema: CountSchema } },
    refusals: ['BAD_ENCODING', 'KEY_TOO_LARGE', 'SNAPSHOT_EXPIRED'],
    handle: (request) => count(request, deps),
  })
}

async function count(
  { raw, query }: ApiRequest<typeof CountQuery>,
  { requestGate, clock }: ServerDeps,
): Promise<CountAnswer> {
  const { timeoutMs = REQUEST_TIMEOUT_MS } = query
  const scan = scanOf(query)
  const { keyspace, hashed, start, end } = scan
  const stored = storedSpanOf(scan)
  const router = requestGate.admit(raw, [stored], 'snapshot', timeoutMs)
  if (end !== null && start >= end) return { count: 0 }
  const span = hashed ? { prefixes: bucketPrefixes(keyspace), start, end } : stored
  const nextDeadlineMs = (): number => {
    requireConnected(raw)
    return clock.now() + timeoutMs
  }
  return { count: await router.count({ at: 0, ...span }, nextDeadlineMs) }
}
