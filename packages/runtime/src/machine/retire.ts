import { setTimeout as pause } from 'node:timers/promises'
import { ignoreCoded, type Logger } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'

/** Moving all replicas away takes far longer, so faster polls would gain nothing. */
const POLL_MS = 1_000
/** After this long, the process logs what it waits for, and then waits again. */
const AWAIT_MS = 10_000
/** Short, because an empty node has no leadership to hand over. */
const DRAIN_TIMEOUT_MS = 1_000

/** Decommissions a node, and closes it once it is empty. Never resolves if it stops before that. */
export async function retire(node: CordilleraNode, logger: Logger): Promise<void> {
  let logged: string | undefined
  for (;;) {
    const obstacle = await tryDecommission(node)
    if (obstacle === undefined) break
    if (obstacle !== logged) logger.info('process-retiring', { detail: obstacle })
    logged = obstacle
    await pause(POLL_MS)
  }
  while (!node.isEmpty) await pause(POLL_MS)
  await node.drain(DRAIN_TIMEOUT_MS)
  // A move that began earlier may still deliver a replica, so check again in the turn that closes.
  while (!node.isEmpty) await pause(POLL_MS)
  await node.close()
}

/** Returns undefined once the node is decommissioned, and otherwise says why it is not. */
async function tryDecommission({ placement, identity: { nodeId } }: CordilleraNode): Promise<string | undefined> {
  try {
    const { operatorId } = await placement.startOperator({ kind: 'decommission', nodeId })
    const { state, step } = await placement.awaitOperator(operatorId, AWAIT_MS)
    return state === 'done' ? undefined : step
  } catch (error) {
    ignoreCoded(error)
    return (error as Error).message
  }
}
