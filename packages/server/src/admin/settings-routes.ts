import { ClusterSettingsSchema, SettingsPatchSchema } from '@cordillera/api'
import type { Gate } from '../gate.js'
import { type ApiRoute, route } from '../routing/api-route.js'

export function settingsRoutes(gate: Gate): ApiRoute[] {
  const answers = { 200: { description: 'All settings.', schema: ClusterSettingsSchema } }
  const resource = { path: '/v1/admin/settings', tag: 'settings', answers } as const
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
  ]
}
