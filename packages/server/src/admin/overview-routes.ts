import { HeatSchema, OverviewSchema, TrafficSchema } from '@cordillera/api'
import type { ApiRoute } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'
import { cachedAnswer } from './cached-answer.js'

/** The routes that consoles poll. None needs a quorum. */
export function overviewRoutes(deps: ServerDeps): ApiRoute[] {
  const { requestGate } = deps
  const untilRefresh = ({ refreshMs }: { refreshMs: number }): number => refreshMs
  const forOneStep = ({ stepMs }: { stepMs: number }): number => stepMs
  return [
    {
      method: 'GET',
      path: '/v1/admin/overview',
      audience: 'viewer',
      operationId: 'getOverview',
      unstable: true,
      tag: 'cluster',
      summary: 'Show the health, all nodes and all ranges at once',
      description:
        'Works without a majority. All callers share one answer for `refreshMs`. Send `Accept-Encoding: gzip`.',
      answers: { 200: { description: 'The cluster, as this node sees it.', schema: OverviewSchema } },
      handle: cachedAnswer(deps, () => requestGate.node().health.overview(), untilRefresh),
    },
    {
      method: 'GET',
      path: '/v1/admin/heat',
      audience: 'viewer',
      operationId: 'getHeat',
      unstable: true,
      tag: 'ranges',
      summary: 'Show the load on the keys in the last hour',
      description:
        'Every ten seconds, each node notes the 256 busiest ranges that it has served. More than four nodes share a limit of 1,024. A node forgets them when it restarts. All callers share one answer for `stepMs`.',
      answers: { 200: { description: 'A grid of keys and times.', schema: HeatSchema } },
      handle: cachedAnswer(deps, () => requestGate.node().health.heat(), forOneStep),
    },
    {
      method: 'GET',
      path: '/v1/admin/traffic',
      audience: 'viewer',
      operationId: 'getTraffic',
      unstable: true,
      tag: 'cluster',
      summary: 'Show the rate, latency and errors of the last five minutes',
      description:
        'Adds up all nodes. They keep copies of each other’s samples, so the past includes nodes that have stopped. All callers share one answer for `stepMs`.',
      answers: { 200: { description: 'A sample for every two seconds.', schema: TrafficSchema } },
      handle: cachedAnswer(deps, () => requestGate.node().health.traffic(), forOneStep),
    },
  ]
}
