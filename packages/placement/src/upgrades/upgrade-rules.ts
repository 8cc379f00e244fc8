import { CordilleraError, type NodeId, Protocol } from '@cordillera/base'
import { schema } from '@cordillera/rpc'
import * as v from 'valibot'

/** The system row `upgrade`. A node keeps the members that a later release has added. */
export type UpgradeRow = Readonly<v.InferOutput<typeof upgradeRowSchema>>
export const upgradeRowSchema = v.looseObject({
  /** Every node raises its own protocol to this one. */
  protocol: schema.id,
  /** Set while all nodes read a later protocol. The time is by the wall clock. */
  plan: v.nullable(v.object({ next: schema.id, finalizesAtMs: v.number() })),
  isHeld: v.boolean(),
  /** The first range whose replicas differed during this upgrade. */
  divergedRange: v.nullable(schema.rangeId),
})

export const NO_UPGRADE: UpgradeRow = { protocol: Protocol.first, plan: null, isHeld: false, divergedRange: null }

/** A node that counts for an upgrade, because it runs or holds a replica. */
export interface NodeRelease {
  readonly nodeId: NodeId
  readonly release: string
  readonly newest: number
  readonly isRunning: boolean
}

/** Plans, cancels or completes automatic finalizing. Returns `row` itself if nothing changes. */
export function decideAutomatic(
  row: UpgradeRow,
  nodes: readonly NodeRelease[],
  nowMs: number,
  waitMs: number,
): UpgradeRow {
  const next = Math.min(...nodes.map(({ newest }) => newest))
  if (next <= row.protocol) return row.plan === null ? row : { ...row, plan: null }
  if (row.plan?.next !== next) return { ...row, plan: { next, finalizesAtMs: nowMs + waitMs } }
  return isOnHold(row) || nowMs < row.plan.finalizesAtMs ? row : finalized(row, next)
}

/** Ends all holds, and does not wait for nodes that are away. Throws `CONFLICT`. */
export function decideFinalize(row: UpgradeRow, nodes: readonly NodeRelease[]): UpgradeRow {
  const running = nodes.filter(({ isRunning }) => isRunning)
  const target = newestNode(running)
  const older = running.filter(({ newest }) => newest < target.newest)
  if (older.length === 0) return finalized(row, Math.max(row.protocol, target.newest))
  const named = older.map(({ nodeId, release }) => `node ${nodeId} still runs ${release}`).join(', ')
  throw new CordilleraError('CONFLICT', {
    detail: `${named}. Restart every node with ${target.release}, then finalize`,
    details: { nodes: older.map(({ nodeId }) => nodeId) },
  })
}

/** During an upgrade, two replicas may share a new bug. Then the third is the correct one. */
export function decideDivergence(row: UpgradeRow, nodes: readonly NodeRelease[], rangeId: number): UpgradeRow {
  const isUpgrading = newestNode(nodes).newest > row.protocol
  return isUpgrading && row.divergedRange === null ? { ...row, divergedRange: rangeId } : row
}

/** True if only an administrator can finalize. */
export function isOnHold(row: UpgradeRow): boolean {
  return row.isHeld || row.divergedRange !== null
}

export function newestNode(nodes: readonly NodeRelease[]): NodeRelease {
  return nodes.reduce((best, node) => (compareReleases(node, best) > 0 ? node : best))
}

/** Releases that share a protocol are ordered by name. `1.0.0-rc.1` comes before `1.0.0`. */
function compareReleases(a: NodeRelease, b: NodeRelease): number {
  const [left, right] = [a, b].map(({ release }) => `${release.replace(/\d+/g, (n) => n.padStart(9, '0'))}~`)
  return a.newest - b.newest || Number(left! > right!) - Number(left! < right!)
}

function finalized(row: UpgradeRow, protocol: number): UpgradeRow {
  return { ...row, ...NO_UPGRADE, protocol }
}
