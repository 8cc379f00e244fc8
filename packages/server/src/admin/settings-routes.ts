import { ChosenSettingsSchema, ClusterSettingsSchema, ForceQuery, SettingsChangeSchema } from '@cordillera/api'
import { badRequest, refuseSeconds, whyNotReplicaCount } from '@cordillera/base'
import { DEFAULT_SETTINGS } from '@cordillera/ranges'
import type { RequestGate } from '../request-gate.js'
import { type ApiRoute, route } from '../routing/api-route.js'

export function settingsRoutes(requestGate: RequestGate): ApiRoute[] {
  const answers = { 200: { description: 'All settings.', schema: ClusterSettingsSchema } }
  const resource = { path: '/v1/admin/settings', tag: 'settings', answers } as const
  return [
    {
      ...resource,
      method: 'GET',
      audience: 'viewer',
      operationId: 'getSettings',
      summary: 'Show the cluster settings',
      handle: () => requestGate.node().placement.settings(),
    },
    {
      method: 'GET',
      path: '/v1/admin/settings/chosen',
      tag: 'settings',
      audience: 'viewer',
      operationId: 'getChosenSettings',
      summary: 'Show the settings that an administrator has chosen',
      description: 'The other settings follow the defaults of the running release.',
      answers: { 200: { description: 'Only the chosen settings.', schema: ChosenSettingsSchema } },
      handle: () => requestGate.node().placement.chosenSettings(),
    },
    route({
      ...resource,
      method: 'PUT',
      audience: 'admin',
      operationId: 'setSettings',
      summary: 'Change or reset some settings',
      description:
        'Null returns a setting to its default. A change of `replicas` gets CONFLICT if it goes down to 1 or its plan is not feasible, unless it is forced.',
      query: ForceQuery,
      refusals: ['CONFLICT', 'OUTCOME_UNKNOWN'],
      body: {
        schema: SettingsChangeSchema,
        required: true,
        examples: { off: { placementEnabled: false }, reset: { placementEnabled: null } },
      },
      handle: async ({ query, body: { expected, ...body } }) => {
        refuseSeconds('rebalancePausedUntilMs', body.rebalancePausedUntilMs)
        refuseEvenReplicas(body.replicas)
        const { placement, health } = requestGate.node()
        const replicas = body.replicas === null ? DEFAULT_SETTINGS.replicas : body.replicas
        if (replicas !== undefined && !query.force && replicas !== (await placement.settings()).replicas) {
          await health.rebalances.check({ set: { replicas } })
        }
        return placement.setSettings(body, expected)
      },
    }),
  ]
}

export function refuseEvenReplicas(replicas: number | null | undefined): void {
  const reason = whyNotReplicaCount(replicas)
  if (reason !== undefined) throw badRequest(reason)
}
