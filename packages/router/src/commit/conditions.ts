import { CordilleraError, hasCode, ignoreCoded, type Key, keyAfter, type Version } from '@cordillera/base'
import { firstRefusing, type Mutation, type ScanPlan, type ScanResult } from '@cordillera/ranges'
import { isFailedAddition } from './failed-additions.js'

export type ScanFunction = (plan: ScanPlan) => Promise<ScanResult>

/** Saves most round trips, without letting one batch flood the lanes that all scans share. */
const CONCURRENT_READS = 64

/**
 * The first key becomes the primary key, which a client must be allowed to write. Returns undefined
 * if the batch only checks keys.
 */
export function withWriteFirst(mutations: readonly Mutation[]): readonly Mutation[] | undefined {
  if (mutations[0]?.kind !== 'check') return mutations
  const first = mutations.findIndex(({ kind }) => kind !== 'check')
  return first < 0 ? undefined : [mutations[first]!, ...mutations.filter((_, i) => i !== first)]
}

/** Evaluates conditions at one snapshot, without locks. Resolves to the snapshot. */
export async function checkAtSnapshot(checks: readonly Mutation[], scan: ScanFunction): Promise<Version> {
  let at = 0
  for (let from = 0; from < checks.length;) {
    // The first read opens the snapshot.
    const part = checks.slice(from, from + (at === 0 ? 1 : CONCURRENT_READS))
    const pages = await Promise.all(part.map(({ key }) => scan(pointScan(key, at))))
    for (const [i, check] of part.entries()) {
      const version = pages[i]!.entries[0]?.version ?? 0
      if (firstRefusing([check], version) === 0) throw mismatch(check.key, version)
    }
    at = pages[0]!.at
    from += part.length
  }
  return at
}

/** Adds the key to the failed condition or addition of a step with these mutations. */
export function blameKey(error: CordilleraError, mutations: readonly Mutation[]): CordilleraError {
  if (!isAboutKey(error)) return error
  const { version, position } = error.details as { version?: Version; position?: number }
  const blamed = mutations[position ?? firstRefusing(mutations, version!)]
  if (blamed === undefined) return error
  if (error.code === 'VERSION_MISMATCH') return mismatch(blamed.key, version)
  return new CordilleraError(error.code, { detail: error.message, details: { storedKey: blamed.key } })
}

/** True if what one key holds has failed a batch. */
export function isAboutKey(error: unknown): error is CordilleraError {
  return hasCode(error, 'VERSION_MISMATCH') || isFailedAddition(error)
}

/** Completes an error that lacks its key, or a mismatch's version. Returns others unchanged. */
export async function explainMismatch(
  error: unknown,
  sent: () => readonly Mutation[],
  scan: ScanFunction,
): Promise<unknown> {
  if (!isAboutKey(error)) return error
  // An outcome from an idempotency record comes without the step that caused it.
  const blamed = error.details?.storedKey === undefined ? blameKey(error, sent()) : error
  const { storedKey, version } = blamed.details as { storedKey?: Key; version?: Version }
  if (storedKey === undefined || version !== undefined || blamed.code !== 'VERSION_MISMATCH') return blamed
  const page = await scan(pointScan(storedKey, 0)).catch(ignoreCoded)
  return page === undefined ? blamed : mismatch(storedKey, page.entries[0]?.version ?? 0)
}

export function pointScan(key: Key, at: Version): ScanPlan {
  return { start: key, end: keyAfter(key), reverse: false, limit: 1, bytesMax: 1, values: false, at }
}

function mismatch(storedKey: Key, version: Version | undefined): CordilleraError {
  const detail =
    version === 0 ? 'the key does not exist' : `the newest version of the key is ${version ?? 'another one'}`
  return new CordilleraError('VERSION_MISMATCH', { detail, details: { storedKey, version } })
}
