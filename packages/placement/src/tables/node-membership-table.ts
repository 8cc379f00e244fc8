import type { Incarnation, NodeId, Version } from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import type { SystemTable } from '@cordillera/router'
import { type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { Membership } from '../rules/cluster-state.js'
import { retryOnConflict } from './retry-on-conflict.js'

const PREFIX = systemKey('membership')
/** From staying to gone. */
const MEMBERSHIPS = ['member', 'draining', 'decommissioning', 'decommissioned'] as const
const record = v.object({
  nodeId: schema.nodeId,
  membership: v.picklist(MEMBERSHIPS),
  /** If set, the row does not apply to later incarnations. */
  incarnation: v.optional(schema.id),
})
type Row = Infer<typeof record>
const registration = v.object({ incarnation: schema.id })

/** A node shares the membership of its machine, unless it is further on its own way out. */
export function inheritMembership(own: Membership, machine: Membership): Membership {
  return MEMBERSHIPS.indexOf(own) > MEMBERSHIPS.indexOf(machine) ? own : machine
}

/**
 * Caches the rows `membership/<id>`. A node without a row is a member. Rows are versioned and never
 * deleted, so a slow read cannot undo a later write.
 */
export class NodeMembershipTable {
  readonly #table: Pick<SystemTable, 'list' | 'get' | 'put'>
  readonly #known = new Map<NodeId, Row & { readonly version: Version }>()
  readonly #incarnations = new Map<NodeId, Incarnation>()

  constructor(table: Pick<SystemTable, 'list' | 'get' | 'put'>) {
    this.#table = table
  }

  of(nodeId: NodeId): Membership {
    const row = this.#known.get(nodeId)
    return row === undefined || this.hasRestarted(nodeId, row.incarnation) ? 'member' : row.membership
  }

  hasRestarted(nodeId: NodeId, since: Incarnation | undefined): boolean {
    return since !== undefined && (this.#incarnations.get(nodeId) ?? 0) > since
  }

  onIncarnation(nodeId: NodeId, incarnation: Incarnation): void {
    if (!this.hasRestarted(nodeId, incarnation)) this.#incarnations.set(nodeId, incarnation)
  }

  /** Also reads the registry, because a node is ready before it sends its first heartbeat. */
  async currentIncarnation(nodeId: NodeId): Promise<Incarnation> {
    const value = (await this.#table.get(systemKey('node', nodeId)))?.value
    if (v.is(registration, value)) this.onIncarnation(nodeId, value.incarnation)
    return this.#incarnations.get(nodeId) ?? 1
  }

  decommissioned(): NodeId[] {
    return [...this.#known].flatMap(([nodeId, { membership }]) => (membership === 'decommissioned' ? [nodeId] : []))
  }

  async refresh(): Promise<void> {
    const rows = await this.#table.list(PREFIX)
    for (const { value, version } of rows) {
      if (v.is(record, value)) this.#learn(value, version)
    }
  }

  async set(nodeId: NodeId, membership: Membership, incarnation?: Incarnation): Promise<void> {
    const value = { nodeId, membership, incarnation }
    const key = systemKey('membership', nodeId)
    await retryOnConflict(async () => {
      const row = await this.#table.get(key)
      this.#learn(value, await this.#table.put(key, value, row?.version ?? 0))
    })
  }

  #learn(row: Row, version: Version): void {
    if (version > (this.#known.get(row.nodeId)?.version ?? 0)) this.#known.set(row.nodeId, { version, ...row })
  }
}
