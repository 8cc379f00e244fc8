import {
  PauseRequestSchema,
  PauseStateSchema,
  RebalancePlanRequestSchema,
  RebalancePlanSchema,
  RebalanceStatusSchema,
} from '@cordillera/api'
import { isoTime } from '@cordillera/base'
import { type ApiRoute, route } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'
import { refuseEvenReplicas } from './settings-routes.js'

export function rebalanceRoutes({ requestGate, clock }: ServerDeps): ApiRoute[] {
  const answers = { 200: { description: 'The pause that now applies.', schema: PauseStateSchema } }
  const common = { method: 'POST', tag: 'cluster', audience: 'admin', refusals: ['OUTCOME_UNKNOWN'], answers } as const
  const pauseUntil = async (untilMs: number) => {
    const rebalancePausedUntilMs = untilMs === 0 ? null : Math.min(untilMs, Number.MAX_SAFE_INTEGER)
    await requestGate.node().placement.setSettings({ rebalancePausedUntilMs })
    return { pause: untilMs === 0 ? null : { until: Number.isFinite(untilMs) ? isoTime(untilMs) : null } }
  }
  return [
    {
      method: 'GET',
      path: '/v1/admin/rebalance',
      audience: 'viewer',
      operationId: 'getRebalance',
      tag: 'cluster',
      summary: 'Show whether the cluster is balanced, and what is left to move',
      description: 'With thousands of ranges, the figures of work that is left can be a minute old.',
      answers: { 200: { description: 'A forecast by the placement rules.', schema: RebalanceStatusSchema } },
      handle: () => requestGate.node().health.rebalances.status(),
    },
    route({
      ...common,
      path: '/v1/admin/rebalance/plan',
      operationId: 'planRebalance',
      summary: 'Show what would move if nodes or settings changed',
      description: 'Changes nothing. The answer includes the work that is left already.',
      refusals: ['NOT_FOUND'],
      body: { schema: RebalancePlanRequestSchema, examples: { join: { add: 1 }, replicas: { set: { replicas: 5 } } } },
      answers: { 200: { description: 'The plan, even if it cannot work.', schema: RebalancePlanSchema } },
      handle: async ({ body }) => {
        refuseEvenReplicas(body.set?.replicas)
        return requestGate.node().health.rebalances.plan(body)
      },
    }),
    route({
      ...common,
      path: '/v1/admin/rebalance/pause',
      operationId: 'pauseRebalance',
      summary: 'Pause rebalancing',
      description: 'Replaces an earlier pause. Repairs, splits by size, moves off full disks and commands go on.',
      body: { schema: PauseRequestSchema, examples: { 'one hour': { durationMs: 3_600_000 } } },
      handle: ({ body }) => pauseUntil(clock.wallMs() + (body.durationMs ?? Number.POSITIVE_INFINITY)),
    }),
    {
      ...common,
      path: '/v1/admin/rebalance/resume',
      operationId: 'resumeRebalance',
      summary: 'End a pause of rebalancing',
      handle: () => pauseUntil(0),
    },
  ]
}
