import type { UpgradeInfo } from '@cordillera/api'
import { isoTime } from '@cordillera/base'
import { schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { isOnHold, type NodeRelease, newestNode, type UpgradeRow } from './upgrade-rules.js'

/** The part of the answer that every node knows, and includes in its report. */
export type UpgradeProgress = Omit<UpgradeInfo, 'nodes' | 'clients'>
export const upgradeProgressSchema = v.object({
  protocol: schema.id,
  next: v.nullable(schema.id),
  release: v.string(),
  finalizesAt: v.nullable(v.string()),
  held: v.boolean(),
  divergedRange: v.nullable(schema.rangeId),
  waitingFor: v.pipe(v.array(v.string()), v.readonly()),
})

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
