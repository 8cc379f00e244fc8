import { UpgradeSchema } from '@cordillera/api'
import type { Entrance } from '../entrance.js'
import type { ApiRoute } from '../routing/api-route.js'

export function upgradeRoutes(entrance: Entrance): ApiRoute[] {
  const common = {
    tag: 'cluster',
    answers: { 200: { description: 'The state of the upgrade.', schema: UpgradeSchema } },
  } as const
  return [
    {
      ...common,
      method: 'GET',
      path: '/v1/admin/upgrade',
      audience: 'viewer',
      operationId: 'getUpgrade',
      summary: 'Show the releases in use and the next step of an upgrade',
      handle: () => entrance.node().upgrades.status(),
    },
    {
      ...common,
      method: 'POST',
      path: '/v1/admin/upgrade/hold',
      audience: 'admin',
      operationId: 'holdUpgrade',
      summary: 'Keep the way back open until the upgrade is finalized by hand',
      refusals: ['OUTCOME_UNKNOWN'],
      handle: () => entrance.node().upgrades.hold(),
    },
    {
      ...common,
      method: 'POST',
      path: '/v1/admin/upgrade/finalize',
      audience: 'admin',
      operationId: 'finalizeUpgrade',
      summary: 'Finalize the upgrade now',
      description: 'Ends all holds. Afterwards, no node can go back to an older release. Safe to repeat.',
      refusals: ['CONFLICT', 'OUTCOME_UNKNOWN'],
      handle: () => entrance.node().upgrades.finalize(),
    },
  ]
}
