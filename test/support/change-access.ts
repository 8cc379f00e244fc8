import type { AccessChanged, AccessCommand } from '@cordillera/api'
import type { NodeProcess } from '../../tools/local-cluster.ts'

/** Changes users, roles or tokens as the administrator. */
export function changeAccess(node: NodeProcess, command: AccessCommand): Promise<AccessChanged> {
  return node.json('/v1/admin/access', { method: 'POST', body: JSON.stringify(command) })
}
