import { CordilleraError } from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import type { SystemTable } from '@cordillera/router'
import { retryOnConflict } from './retry-on-conflict.js'

/** What an operator may set for the whole cluster, kept in the system range under `settings`; what is not there has its default. */
export interface ClusterSettings {
  readonly placementEnabled: boolean
  readonly replicas: number
  readonly rangeSplitBytes: number
  readonly rangeMergeBytes: number
  readonly rangeMergeCooldownMs: number
  readonly rangeSplitLoadPerSec: number
  readonly deadNodeAfterMs: number
  readonly movesPerNodeMax: number
  readonly snapshotBytesPerSecMax: number
  /** A fraction of the mean. */
  readonly balanceTolerance: number
}

export const defaultClusterSettings: ClusterSettings = {
  placementEnabled: true,
  replicas: 3,
  rangeSplitBytes: 64 << 20,
  rangeMergeBytes: 16 << 20,
  rangeMergeCooldownMs: 300_000,
  rangeSplitLoadPerSec: 0,
  deadNodeAfterMs: 300_000,
  movesPerNodeMax: 2,
  snapshotBytesPerSecMax: 32 << 20,
  balanceTolerance: 0.1,
}

const KEY = systemKey('settings')

export async function readSettings(table: SystemTable): Promise<ClusterSettings> {
  return merged((await table.get(KEY))?.value)
}

/** Rejects with `BAD_REQUEST` if the new settings contradict each other. */
export function changeSettings(table: SystemTable, patch: Partial<ClusterSettings>): Promise<ClusterSettings> {
  return retryOnConflict(async () => {
    const row = await table.get(KEY)
    const next = { ...merged(row?.value), ...patch }
    if (next.rangeMergeBytes > 0 && next.rangeMergeBytes * 2 > next.rangeSplitBytes) {
      const detail = 'rangeMergeBytes must be at most half of rangeSplitBytes: what was merged would be split again'
      throw new CordilleraError('BAD_REQUEST', { detail })
    }
    await table.put(KEY, next, row?.version ?? 0)
    return next
  })
}

/** Only what is known, and of the right type. */
function merged(stored: unknown): ClusterSettings {
  const found = typeof stored === 'object' && stored !== null ? (stored as Record<string, unknown>) : {}
  const settings: Record<string, unknown> = { ...defaultClusterSettings }
  for (const [name, value] of Object.entries(defaultClusterSettings)) {
    if (typeof found[name] === typeof value) settings[name] = found[name]
  }
  return settings as unknown as ClusterSettings
}
