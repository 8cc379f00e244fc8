import { WriteBlockBuilder } from '@cordillera/ranges'
import type { Replica } from '../replica.js'
import type { IntentBudget } from './intent-budget.js'

/** All dedup tables of a store may take this much, relative to the budget for intents. */
export const SESSIONS_FRACTION = 1 / 2

/**
 * Limits the memory of a store's dedup tables. If they are too large together, each range that is
 * led here and exceeds an equal part evicts sessions down to half of that part.
 */
export function shrinkDedupTables(replicas: readonly Replica[], budget: IntentBudget): void {
  const sizes = replicas.map(({ state }) => state.metadata.dedupTable.sessionBytes)
  const totalBytes = sizes.reduce((sum, bytes) => sum + bytes, 0)
  for (const [i, replica] of replicas.entries()) {
    if (!replica.isReadyLeader) continue
    const { rangeId, epoch, start } = replica.descriptor
    const limitBytes = budget.limitOf(replica.descriptor) * SESSIONS_FRACTION
    const partBytes = limitBytes / replicas.length
    if (totalBytes <= limitBytes || sizes[i]! <= partBytes) continue
    const step = { step: 'evict', bytesMax: Math.floor(partBytes / 2) } as const
    const block = new WriteBlockBuilder(epoch.version).transact(0, start, step).take()
    // If this fails, the next check tries again.
    replica.requests.execute({ kind: 'write', rangeId, count: 1, block }, () => {})
  }
}
