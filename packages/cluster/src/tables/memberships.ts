import type { NodeId, Version } from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import type { SystemTable } from '@cordillera/router'
import { schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { Membership } from '../rules/cluster-picture.js'
import { retryOnConflict } from './retry-on-conflict.js'

const PREFIX = systemKey('membership')
const record = v.object({
  nodeId: schema.nodeId,
  membership: v.picklist(['member', 'draining', 'decommissioning', 'decommissioned']),
})

/**
 * Caches the rows `membership/<id>`. A node without a row is a member. Rows are versioned and never
 * deleted, so a slow read cannot undo a later write.
 */
export class Memberships {
  readonly #table: Pick<SystemTable, 'list' | 'get' | 'put'>
  readonly #known = new Map<NodeId, { readonly membership: Membership; readonly version: Version }>()

  constructor(table: Pick<SystemTable, 'list' | 'get' | 'put'>) {
    this.#table = table
  }

  of(nodeId: NodeId): Membership {
    return this.#known.get(nodeId)?.membership ?? 'member'
  }

  decommissioned(): NodeId[] {
    return [...this.#known].flatMap(([nodeId, { membership }]) => (membership === 'decommissioned' ? [nodeId] : []))
  }

  async refresh(): Promise<void> {
    const rows = await this.#table.list(PREFIX)
    for (const { value, version } of rows) {
      if (v.is(record, value)) this.#learn(value.nodeId, value.membership, version)
    }
  }

  async set(nodeId: NodeId, membership: Membership): Promise<void> {
    const key = systemKey('membership', nodeId)
    await retryOnConflict(async () => {
      const row = await this.#table.get(key)
      this.#learn(nodeId, membership, await this.#table.put(key, { nodeId, membership }, row?.version ?? 0))
    })
  }

  #learn(nodeId: NodeId, membership: Membership, version: Version): void {
    if (version > (this.#known.get(nodeId)?.version ?? 0)) this.#known.set(nodeId, { membership, version })
  }
}
