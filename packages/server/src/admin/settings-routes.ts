import { ClusterSettingsSchema, PauseRequestSchema, PauseStateSchema, SettingsPatchSchema } from '@cordillera/api'
import { isoTime } from '@cordillera/base'
import { type ApiRoute, route } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'

export function settingsRoutes({ gate, clock }: ServerDeps): ApiRoute[] {
  const answers = { 200: { description: 'All settings.', schema: ClusterSettingsSchema } }
  const resource = { path: '/v1/admin/settings', tag: 'settings', answers } as const
  const state = { 200: { description: 'The pause that now applies.', schema: PauseStateSchema } }
  const common = { method: 'POST', tag: 'cluster', audience: 'admin', refusals: ['OUTCOME_UNKNOWN'] } as const
  const pauseUntil = async (untilMs: number) => {
    await gate.node().placement.setSettings({ rebalancePausedUntilMs: Math.min(untilMs, Number.MAX_SAFE_INTEGER) })
    return { pause: untilMs === 0 ? null : { until: Number.isFinite(untilMs) ? isoTime(untilMs) : null } }
  }
  return [
    {
      ...resource,
      method: 'GET',
      audience: 'viewer',
      operationId: 'getSettings',
      summary: 'Show the cluster settings',
      handle: () => gate.node().placement.settings(),
    },
    route({
      ...resource,
      method: 'PUT',
      audience: 'admin',
      operationId: 'setSettings',
      summary: 'Change some settings',
      refusals: ['OUTCOME_UNKNOWN'],
      body: { schema: SettingsPatchSchema, required: true, examples: { off: { placementEnabled: false } } },
      handle: (request) => gate.node().placement.setSettings(request.body),
    }),
    route({
      ...common,
      path: '/v1/admin/rebalance/pause',
      operationId: 'pauseRebalance',
      summary: 'Pause rebalancing',
      description: 'Replaces an earlier pause. Repairs, splits by size, moves off full disks and commands go on.',
      body: { schema: PauseRequestSchema, examples: { 'one hour': { durationMs: 3_600_000 } } },
      answers: state,
      handle: ({ body }) => pauseUntil(clock.wallMs() + (body.durationMs ?? Number.POSITIVE_INFINITY)),
    }),
    {
      ...common,
      path: '/v1/admin/rebalance/resume',
      operationId: 'resumeRebalance',
      summary: 'End a pause of rebalancing',
      answers: state,
      handle: () => pauseUntil(0),
    },
  ]
}
