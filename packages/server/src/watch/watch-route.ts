import { WatchLineSchema, WatchQuery } from '@cordillera/api'
import { type ApiRoute, route } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'
import { EVENT_STREAM, HttpWatchStream, JSON_LINES } from './http-watch-stream.js'
import { planOf } from './watch-query.js'

const DESCRIPTION = [
  'Each line is an item: `{"version": 1, "events": [{"type": "put", "key": "a", "value": "b"}]}`.',
  'The types are `put`, `del` and `expire`. An item without events reports progress.',
  'The existing entries begin with `reset`, and all their items but the last have `more`.',
  'The last line is `{"error": …}`, with the version to resume from in `error.details.version`.',
  `With \`Accept: ${EVENT_STREAM}\`, the same JSON comes in the events \`change\`, \`progress\` and \`end\`.`,
  'The header `Last-Event-ID` overrides `since`.',
].join(' ')

export function watchRoute(deps: ServerDeps): ApiRoute {
  return route({
    method: 'GET',
    path: '/v1/watch',
    operationId: 'watch',
    tag: 'keys',
    audience: 'user',
    summary: 'Stream every change, once and in order',
    description: DESCRIPTION,
    query: WatchQuery,
    answers: {
      200: {
        description: 'The watch has started.',
        streams: { [JSON_LINES]: WatchLineSchema, [EVENT_STREAM]: WatchLineSchema },
      },
    },
    refusals: ['BAD_ENCODING', 'KEY_EMPTY', 'KEY_TOO_LARGE', 'COMPACTED'],
    handle: (request, reply) => {
      const query = request.query
      const plan = planOf(query, String(request.headers['last-event-id'] ?? ''))
      const stream = new HttpWatchStream(deps, reply.hijack().raw, {
        isEventStream: request.headers.accept?.includes(EVENT_STREAM) === true,
        // An empty id would bring back `since`, whose history another node may still have.
        restartId: plan.since === undefined ? '' : '0',
        encoding: query.encoding ?? 'text',
        values: plan.values,
        prefixLength: plan.prefixes[0]!.length,
      })
      return stream.run(plan)
    },
  })
}
