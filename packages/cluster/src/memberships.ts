import { CordilleraError, type NodeId, type Version } from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import type { SystemTable } from '@cordillera/router'
import type { Membership } from './rules/cluster-picture.js'

/**
 * What people have asked of nodes, kept in the system range under `membership/<id>`; a node that is not there is a member.
 *
 * What is known of a node never goes back, whatever order reads and writes end in: records have versions, and none is deleted.
 */
const PREFIX = systemKey('membership')
const KINDS: readonly Membership[] = ['member', 'draining', 'decommissioning', 'decommissioned']
const TRIES_MAX = 10

export class Memberships {
  readonly #table: Pick<SystemTable, 'list' | 'get' | 'put'>
  readonly #known = new Map<NodeId, { readonly membership: Membership; readonly version: Version }>()

  constructor(table: Pick<SystemTable, 'list' | 'get' | 'put'>) {
    this.#table = table
  }

  /** As read last, or written since. */
  of(nodeId: NodeId): Membership {
    return this.#known.get(nodeId)?.membership ?? 'member'
  }

  /** Nodes that are none any more. */
  decommissioned(): NodeId[] {
    return [...this.#known].flatMap(([nodeId, { membership }]) => (membership === 'decommissioned' ? [nodeId] : []))
  }

  async refresh(): Promise<void> {
    const rows = await this.#table.list(PREFIX)
    for (const { value, version } of rows) {
      const read = tryRead(value)
      if (read !== undefined) this.#learn(read.nodeId, read.membership, version)
    }
  }

  async set(nodeId: NodeId, membership: Membership): Promise<void> {
    const key = systemKey('membership', nodeId)
    for (let tries = 0; ; tries++) {
      const row = await this.#table.get(key)
      try {
        this.#learn(nodeId, membership, await this.#table.put(key, { nodeId, membership }, row?.version ?? 0))
        return
      } catch (error) {
        const isLate = error instanceof CordilleraError && error.code === 'VERSION_MISMATCH'
        if (!isLate || tries >= TRIES_MAX) throw error
      }
    }
  }

  #learn(nodeId: NodeId, membership: Membership, version: Version): void {
    if (version > (this.#known.get(nodeId)?.version ?? 0)) this.#known.set(nodeId, { membership, version })
  }
}

function tryRead(value: unknown): { readonly nodeId: NodeId; readonly membership: Membership } | undefined {
  const { nodeId, membership } = (value ?? {}) as { readonly nodeId?: unknown; readonly membership?: unknown }
  const known = KINDS.find((kind) => kind === membership)
  return typeof nodeId === 'number' && known !== undefined ? { nodeId, membership: known } : undefined
}
