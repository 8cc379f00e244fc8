import { PauseRequestSchema, PauseStateSchema } from '@cordillera/api'
import { isoTime } from '@cordillera/base'
import { type ApiRoute, route } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'

export function pauseRoutes({ gate, clock }: ServerDeps): ApiRoute[] {
  const answers = { 200: { description: 'The pause that now applies.', schema: PauseStateSchema } }
  const common = { method: 'POST', tag: 'cluster', audience: 'admin', refusals: ['OUTCOME_UNKNOWN'], answers } as const
  const pauseUntil = async (untilMs: number) => {
    await gate.node().placement.setSettings({ rebalancePausedUntilMs: Math.min(untilMs, Number.MAX_SAFE_INTEGER) })
    return { pause: untilMs === 0 ? null : { until: Number.isFinite(untilMs) ? isoTime(untilMs) : null } }
  }
  return [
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
