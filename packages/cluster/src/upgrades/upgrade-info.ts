import { isoTime } from '@cordillera/base'
import { schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { isOnHold, type NodeRelease, newestNode, type UpgradeRow } from './upgrade-rules.js'

export type UpgradeProgress = Readonly<v.InferOutput<typeof upgradeProgressSchema>>
export const upgradeProgressSchema = v.object({
  protocol: schema.id,
  /** The protocol that finalizing brings, or null if no node reads a later one. */
  next: v.nullable(schema.id),
  /** The newest release on any node. */
  release: v.string(),
  /** Null while the upgrade is held, or a node has an older release. */
  finalizesAt: v.nullable(v.string()),
  held: v.boolean(),
  divergedRange: v.nullable(schema.rangeId),
  /** Sentences for people. Each says what to do. */
  waitingFor: v.array(v.string()),
})

export interface UpgradeInfo extends UpgradeProgress {
  readonly nodes: (Omit<NodeRelease, 'isRunning'> & { readonly running: boolean; readonly canStop: boolean })[]
  readonly clients: { readonly release: string; readonly count: number }[]
}

const FINALIZE = '"cordillera upgrade finalize"'

export function describeUpgrade(row: UpgradeRow, nodes: readonly NodeRelease[]): UpgradeProgress {
  const { protocol, plan, divergedRange } = row
  const { newest, release } = newestNode(nodes)
  const next = newest > protocol ? newest : null
  const held = isOnHold(row)
  const isPlanned = plan !== null && plan.next > protocol && !held && nodes.every((node) => node.newest >= plan.next)
  const finalizesAt = isPlanned ? isoTime(Math.floor(plan.finalizesAtMs)) : null
  const waitingFor: string[] = []
  if (divergedRange !== null) {
    waitingFor.push(
      `The replicas of range ${divergedRange} differed, so the scrub replaces no replica. ` +
        `Read UPGRADE_WAITING in the runbook before you run ${FINALIZE}.`,
    )
  }
  for (const node of nodes) if (node.release !== release) waitingFor.push(nextStepFor(node, release, protocol, newest))
  if (row.isHeld) waitingFor.push(`Upgrades are held. Run ${FINALIZE} when you no longer need the way back.`)
  if (finalizesAt !== null) {
    waitingFor.push(
      `The upgrade finalizes at ${finalizesAt}. Run ${FINALIZE} to do it now, or "cordillera upgrade hold" to wait.`,
    )
  }
  return { protocol, next, release, finalizesAt, held, divergedRange, waitingFor }
}

function nextStepFor(
  { nodeId, newest, isRunning }: NodeRelease,
  release: string,
  protocol: number,
  next: number,
): string {
  if (isRunning) return `Restart node ${nodeId} with ${release}.`
  if (newest < protocol) return `Node ${nodeId} is away, and can return only with ${release}.`
  const alternative = newest < next ? `, or run ${FINALIZE} to go on without it` : ''
  return `Node ${nodeId} is away. Start it with ${release}${alternative}.`
}
