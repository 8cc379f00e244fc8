import { CordilleraError } from '@cordillera/base'
import { type ClusterSettings, DEFAULT_SETTINGS, systemKey } from '@cordillera/ranges'
import type { SystemTable } from '@cordillera/router'
import { retryOnConflict } from './retry-on-conflict.js'

const KEY = systemKey('settings')

export async function readSettings(table: SystemTable): Promise<ClusterSettings> {
  return withDefaults((await table.get(KEY))?.value)
}

/** Rejects with `BAD_REQUEST` if the new settings contradict each other. */
export function changeSettings(table: SystemTable, patch: Partial<ClusterSettings>): Promise<ClusterSettings> {
  return retryOnConflict(async () => {
    const row = await table.get(KEY)
    const next = { ...withDefaults(row?.value), ...patch }
    if (next.rangeMergeBytes > 0 && next.rangeMergeBytes * 2 > next.rangeSplitBytes) {
      const detail = 'rangeMergeBytes must be at most half of rangeSplitBytes, or merged ranges would split again'
      throw new CordilleraError('BAD_REQUEST', { detail })
    }
    // Keep the settings that only a later release knows.
    await table.put(KEY, { ...asRecord(row?.value), ...next }, row?.version ?? 0)
    return next
  })
}

function asRecord(stored: unknown): Record<string, unknown> {
  return typeof stored === 'object' && stored !== null ? (stored as Record<string, unknown>) : {}
}

/** Ignores unknown settings and values of the wrong type. */
function withDefaults(stored: unknown): ClusterSettings {
  const found = asRecord(stored)
  const settings: Record<string, unknown> = { ...DEFAULT_SETTINGS }
  for (const [name, value] of Object.entries(DEFAULT_SETTINGS)) {
    if (typeof found[name] === typeof value) settings[name] = found[name]
  }
  return settings as ClusterSettings
}
