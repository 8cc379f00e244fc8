import { rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { type CordilleraError, dateOf, retry } from '@cordillera/base'
import { checkOnlyOptions } from '@cordillera/database'
import { readRepairReports } from '@cordillera/node'
import {
  claimDirectory,
  deleteOwnEntries,
  directoryError,
  FileSystemDisk,
  LOG,
  listSiblingStores,
  refuseInnerStore,
  SystemClock,
  storePath,
  systemRandom,
} from '@cordillera/runtime'
import { checkLocation, locked, useNode } from './local-nodes.js'
import { startStandaloneNode } from './standalone-node.js'

/** A child that another thread forks keeps our old locks until it has started. */
const UNKNOWN_OWNER_WAIT_MS = 1_000

/**
 * Deletes a closed database with all its keyspaces, like `ClassicLevel.destroy`. Other files stay,
 * and the directory is removed only if it is then empty. A missing directory is not an error.
 *
 * Rejects with `LEVEL_LOCKED` if the database is open, or with `DIRECTORY_INVALID` if the directory
 * holds something else.
 */
export function destroy(location: string): Promise<void>
export async function destroy(location: string, options?: unknown): Promise<void> {
  checkLocation(location)
  refuseOptions('destroy()', options)
  const clock = new SystemClock()
  const plan = { pauseMs: 100, deadlineMs: clock.now() + UNKNOWN_OWNER_WAIT_MS, on: hasUnknownOwner }
  await retry({ clock, random: systemRandom() }, plan, () =>
    deleteStores(location).catch(async (cause) => {
      if (cause.code === 'ENOENT') return
      const error = await directoryError(location, cause)
      throw error.code === 'DIRECTORY_IN_USE' ? locked(error) : error
    }),
  )
}

function hasUnknownOwner(error: unknown): boolean {
  const { code, cause } = error as Error & { code: string; cause: CordilleraError }
  return code === 'LEVEL_LOCKED' && cause.details?.pid === undefined
}

/** Locks all stores first, because the other processes keep running while the first restarts. */
async function deleteStores(path: string): Promise<void> {
  const unlocks = [await claimDirectory(path, { isDeleting: true })]
  try {
    refuseInnerStore(path)
    const stores = (await listSiblingStores(path)).map((index) => storePath(path, index))
    for (const store of stores) {
      try {
        unlocks.push(await claimDirectory(store, { isDeleting: true }))
      } catch (error) {
        throw await directoryError(store, error)
      }
    }
    for (const store of [...stores, path]) {
      await deleteOwnEntries(store)
      await rmdir(store).catch(() => {})
    }
  } finally {
    await Promise.all(unlocks.map((unlock) => unlock()))
  }
}

/** The losses of a repair. It has lost nothing unless the tables or the log were damaged. */
export interface RepairResult {
  /** If true, keys of any age may be missing or have older values, and deleted keys may be back. */
  readonly wereTablesDamaged: boolean
  /**
   * If true, the latest writes may be lost, even if no readable entry was dropped. The log was
   * damaged, or one of its writes depended on a damaged value.
   */
  readonly wasLogDamaged: boolean
  /** The number of readable log entries that were dropped. Damaged ones cannot be counted. */
  readonly droppedEntries: number
  /**
   * The time of the last write that was kept. With several damaged ranges, it is their earliest.
   * It can be a few seconds late. It is undefined if no log was repaired, or if it is unknown.
   */
  readonly lastKeptWrite: Date | undefined
}

/**
 * Salvages a closed database that is damaged, like `ClassicLevel.repair`, or like opening it once
 * with `acceptDamage` and `verifyTables`. It loses data for good, so copy the directory first.
 * A repeated call reports the same loss, until the database has been opened for writing.
 *
 * Rejects with `LEVEL_LOCKED` if the database is open, or with `LEVEL_MISSING` if it is absent.
 */
export function repair(location: string): Promise<RepairResult>
export async function repair(location: string, options?: unknown): Promise<RepairResult> {
  checkLocation(location)
  refuseOptions('repair()', options)
  let directory = location
  const start = (path: string) => {
    directory = path
    return startStandaloneNode(path, { acceptsDamage: true, verifiesTables: true, keepsReports: true })
  }
  const { release } = await useNode(location, { createIfMissing: false, sharedWith: 'nobody', start })
  await release()
  const logDisk = FileSystemDisk.forReading(join(directory, LOG))
  const { wasStateRepaired: wereTablesDamaged, log: report } = await readRepairReports(logDisk)
  const { droppedEntries = 0, lastKeptWriteMs: keptMs } = report ?? {}
  const lastKeptWrite = keptMs === undefined ? undefined : dateOf(keptMs)
  return { wereTablesDamaged, wasLogDamaged: report !== undefined, droppedEntries, lastKeptWrite }
}

/** An ignored `keyspace` would cost all other keyspaces. A number is the index from `Array.map`. */
function refuseOptions(method: string, options: unknown): void {
  if (typeof options !== 'number') checkOnlyOptions(method, [], options)
}
