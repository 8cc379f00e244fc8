import { UpgradeSchema } from '@cordillera/api'
import type { RequestGate } from '../request-gate.js'
import type { ApiRoute } from '../routing/api-route.js'

export function upgradeRoutes(requestGate: RequestGate): ApiRoute[] {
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
      handle: () => requestGate.node().upgrades.status(),
    },
    {
      ...common,
      method: 'POST',
      path: '/v1/admin/upgrade/hold',
      audience: 'admin',
      operationId: 'holdUpgrade',
      summary: 'Keep the way back open until the upgrade is finalized by hand',
      refusals: ['OUTCOME_UNKNOWN'],
      handle: () => requestGate.node().upgrades.hold(),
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
      handle: () => requestGate.node().upgrades.finalize(),
    },
  ]
}
