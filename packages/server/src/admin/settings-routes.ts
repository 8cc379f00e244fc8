import { ClusterSettingsSchema, ForceQuery, SettingsPatchSchema } from '@cordillera/api'
import type { Entrance } from '../entrance.js'
import { type ApiRoute, route } from '../routing/api-route.js'

export function settingsRoutes(entrance: Entrance): ApiRoute[] {
  const answers = { 200: { description: 'All settings.', schema: ClusterSettingsSchema } }
  const resource = { path: '/v1/admin/settings', tag: 'settings', answers } as const
  return [
    {
      ...resource,
      method: 'GET',
      audience: 'viewer',
      operationId: 'getSettings',
      summary: 'Show the cluster settings',
      handle: () => entrance.node().placement.settings(),
    },
    route({
      ...resource,
      method: 'PUT',
      audience: 'admin',
      operationId: 'setSettings',
      summary: 'Change some settings',
      description: 'A change of `replicas` gets CONFLICT if its plan is not feasible, unless it is forced.',
      query: ForceQuery,
      refusals: ['CONFLICT', 'OUTCOME_UNKNOWN'],
      body: { schema: SettingsPatchSchema, required: true, examples: { off: { placementEnabled: false } } },
      handle: async ({ query, body }) => {
        const { placement, health } = entrance.node()
        const { replicas } = body
        if (replicas !== undefined && !query.force && replicas !== (await placement.settings()).replicas) {
          await health.rebalances.check({ set: { replicas } })
        }
        return placement.setSettings(body)
      },
    }),
  ]
}
