import type { SettingsPatch } from '@cordillera/api'
import { badRequest, CordilleraError } from '@cordillera/base'
import { CLUSTER_SETTINGS, type ClusterSettings, DEFAULT_SETTINGS, systemKey } from '@cordillera/ranges'
import type { SystemTable } from '@cordillera/router'
import { checkPreference, tryParsePreference } from '../rules/leader-preference.js'
import { retryOnConflict } from './retry-on-conflict.js'

/** The row holds only the chosen values, so that a later release can improve the other defaults. */
export const SETTINGS_KEY = systemKey('settings')

/**
 * The meaning of a stored even number of replicas, which release 0.1.0 accepted and rounded down.
 * Only 2 is rounded up, because whoever asked for two copies must not be left with one.
 */
const ODD_REPLICAS: Readonly<Record<number, number>> = { 2: 3, 4: 3, 6: 5, 8: 7 }

type SettingsTable = Pick<SystemTable, 'get' | 'put'>

export async function readSettings(table: SettingsTable): Promise<ClusterSettings> {
  return withDefaults((await table.get(SETTINGS_KEY))?.value)
}

export async function readChosenSettings(table: SettingsTable): Promise<Partial<ClusterSettings>> {
  return chosenIn((await table.get(SETTINGS_KEY))?.value)
}

/**
 * Rejects with `BAD_REQUEST` if a new setting is malformed, or if a new or reset one contradicts
 * another. A contradiction that came with the defaults of a release blocks no unrelated change.
 * Rejects with `CONFLICT` unless the settings in `expected` have those values.
 */
export function changeSettings(
  table: SettingsTable,
  patch: SettingsPatch,
  expected: Partial<ClusterSettings> = {},
): Promise<ClusterSettings> {
  return retryOnConflict(async () => {
    checkPreference(patch.leadersIn ?? undefined)
    const row = await table.get(SETTINGS_KEY)
    checkExpected(withDefaults(row?.value), expected)
    // This also keeps the settings that only a later release knows.
    const stored = patched(row?.value, patch)
    const next = withDefaults(stored)
    const changesSizes = patch.rangeMergeBytes !== undefined || patch.rangeSplitBytes !== undefined
    if (changesSizes && wouldSplitAgain(next)) {
      throw badRequest(
        `rangeMergeBytes must be at most half of rangeSplitBytes, but they would be ${next.rangeMergeBytes} and ${next.rangeSplitBytes}; change or reset both together`,
      )
    }
    await table.put(SETTINGS_KEY, stored, row?.version ?? 0)
    return next
  })
}

function checkExpected(current: ClusterSettings, expected: Partial<ClusterSettings>): void {
  for (const name of Object.keys(expected) as (keyof ClusterSettings)[]) {
    if (current[name] === expected[name]) continue
    const [is, was] = [JSON.stringify(current[name]), JSON.stringify(expected[name])]
    throw new CordilleraError('CONFLICT', { detail: `${name} is now ${is} instead of ${was}, so nothing was changed` })
  }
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
  // The release that made the backup may have had other defaults, so only chosen sizes must agree.
  const areSizesValid = !wouldSplitAgain({
    rangeMergeBytes: 0,
    rangeSplitBytes: Number.POSITIVE_INFINITY,
    ...chosenIn(stored),
  })
  if (areInBounds && areSizesValid && tryParsePreference(settings.leadersIn) !== undefined) return asRecord(stored)
  throw new CordilleraError('CORRUPT', { detail: 'the settings are not valid' })
}

/** A pause does not count as a choice, or it would keep a restore from writing the settings. */
export function hasChoices(stored: unknown): boolean {
  return Object.keys(asRecord(stored)).some((name) => name !== 'rebalancePausedUntilMs')
}

/**
 * The row that a restore writes over `stored`. A pause belongs to its cluster, so a restore neither
 * brings one along nor ends one. Nor does it go down to one replica, because that needs force.
 */
export function restoredOver(stored: unknown, restored: object): object {
  const [own, { replicas }] = [chosenIn(stored), chosenIn(restored)]
  return patched(restored, {
    rebalancePausedUntilMs: own.rebalancePausedUntilMs ?? null,
    replicas: (replicas === 1 ? own.replicas : replicas) ?? null,
  })
}

function patched(stored: unknown, patch: SettingsPatch): object {
  const next = { ...asRecord(stored) }
  for (const [name, value] of Object.entries(patch)) {
    if (value === null) delete next[name]
    else if (value !== undefined) next[name] = value
  }
  return next
}

function wouldSplitAgain({
  rangeMergeBytes,
  rangeSplitBytes,
}: Pick<ClusterSettings, 'rangeMergeBytes' | 'rangeSplitBytes'>): boolean {
  return rangeMergeBytes > 0 && rangeMergeBytes * 2 > rangeSplitBytes
}

function asRecord(stored: unknown): Record<string, unknown> {
  return typeof stored === 'object' && stored !== null ? (stored as Record<string, unknown>) : {}
}

/** Ignores unknown settings and values of the wrong type. */
function chosenIn(stored: unknown): Partial<ClusterSettings> {
  const found = { ...asRecord(stored) }
  if (typeof found.replicas === 'number') found.replicas = ODD_REPLICAS[found.replicas] ?? found.replicas
  const chosen = Object.entries(DEFAULT_SETTINGS).filter(([name, value]) => typeof found[name] === typeof value)
  return Object.fromEntries(chosen.map(([name]) => [name, found[name]]))
}

function withDefaults(stored: unknown): ClusterSettings {
  return { ...DEFAULT_SETTINGS, ...chosenIn(stored) }
}
