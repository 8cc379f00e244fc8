import { badRequest, CordilleraError } from '@cordillera/base'
import { CLUSTER_SETTINGS, type ClusterSettings, DEFAULT_SETTINGS, systemKey } from '@cordillera/ranges'
import type { SystemTable } from '@cordillera/router'
import { checkPreference, tryParsePreference } from '../rules/preference.js'
import { retryOnConflict } from './retry-on-conflict.js'

export const SETTINGS_KEY = systemKey('settings')

export async function readSettings(table: SystemTable): Promise<ClusterSettings> {
  return withDefaults((await table.get(SETTINGS_KEY))?.value)
}

/** Rejects with `BAD_REQUEST` if a new setting is malformed, or contradicts another. */
export function changeSettings(table: SystemTable, patch: Partial<ClusterSettings>): Promise<ClusterSettings> {
  return retryOnConflict(async () => {
    checkPreference(patch.leadersIn)
    const row = await table.get(SETTINGS_KEY)
    const next = { ...withDefaults(row?.value), ...patch }
    if (wouldSplitAgain(next)) {
      throw badRequest('rangeMergeBytes must be at most half of rangeSplitBytes, or merged ranges would split again')
    }
    // Keep the settings that only a later release knows.
    await table.put(
      SETTINGS_KEY,
      { ...asRecord(row?.value), ...(isOnlyPause(patch) ? patch : next) },
      row?.version ?? 0,
    )
    return next
  })
}

/** For a row from a backup. Throws `CORRUPT` if the cluster could not run with it. */
export function checkSettings(stored: unknown): object {
  const settings = withDefaults(stored)
  const areInBounds = Object.entries(CLUSTER_SETTINGS).every(([name, setting]) => {
    const value = settings[name as keyof ClusterSettings] as number
    if (setting.type === 'boolean' || setting.type === 'string') return true
    return (
      value >= setting.minimum && value <= setting.maximum && (setting.type === 'number' || Number.isInteger(value))
    )
  })
  if (areInBounds && !wouldSplitAgain(settings) && tryParsePreference(settings.leadersIn) !== undefined)
    return asRecord(stored)
  throw new CordilleraError('CORRUPT', { detail: 'the settings are not valid' })
}

/** A pause does not count as a change of settings, or it would keep a restore from writing them. */
export function isOnlyPause(stored: unknown): boolean {
  return Object.keys(asRecord(stored)).join() === 'rebalancePausedUntilMs'
}

/** A pause belongs to its cluster, so a restore neither brings one along nor ends one. */
export function withPauseOf(stored: unknown, restored: object): object {
  return { ...restored, rebalancePausedUntilMs: withDefaults(stored).rebalancePausedUntilMs }
}

function wouldSplitAgain({ rangeMergeBytes, rangeSplitBytes }: ClusterSettings): boolean {
  return rangeMergeBytes > 0 && rangeMergeBytes * 2 > rangeSplitBytes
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
