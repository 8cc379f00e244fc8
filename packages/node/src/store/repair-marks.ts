import { tryParseJson } from '@cordillera/router'
import type { Disk } from '@cordillera/storage'
import * as v from 'valibot'
import { readSmallFile, removeSmallFile, replaceSmallFile } from '../small-file.js'

export type RepairedPart = 'state' | 'log'

/**
 * A repair takes many writes, and a store can look intact between any two. So it first creates one
 * of these files beside the log. Until the file is gone, only another repair opens the store.
 */
const MARKS = { state: 'repairing-state', log: 'repairing-log' } as const
/**
 * The marks of finished repairs. They stay until the store is next started for use, because the
 * caller of a repair may be killed before it has passed the loss on.
 */
const REPORTS = { state: 'repaired-state', log: 'repaired-log' } as const

const logRepairSchema = v.object({
  /** The logs to rebuild. One that is half rebuilt does not look damaged. */
  replicaIds: v.array(v.number()),
  /** Readable entries that followed a missing one. Nobody knows how many were unreadable. */
  droppedEntries: v.number(),
  /**
   * When the last write that was kept was made, in milliseconds since 1970. With several rebuilt
   * ranges, it is the earliest of their times. The system range does not count.
   */
  lastKeptWriteMs: v.optional(v.number()),
})
export type LogRepair = v.InferOutput<typeof logRepairSchema>

export async function findUnfinishedRepair(logDisk: Disk): Promise<RepairedPart | undefined> {
  const names = await logDisk.list()
  return (['state', 'log'] as const).find((part) => names.includes(MARKS[part]))
}

export function markStateRepair(logDisk: Disk): Promise<void> {
  return replaceSmallFile(logDisk, MARKS.state, new Uint8Array())
}

export function markLogRepair(logDisk: Disk, repair: LogRepair): Promise<void> {
  return replaceSmallFile(logDisk, MARKS.log, new TextEncoder().encode(JSON.stringify(repair)))
}

/** Returns undefined if the mark is missing or damaged. */
export function readLogRepair(logDisk: Disk): Promise<LogRepair | undefined> {
  return read(logDisk, MARKS.log)
}

/** Lets the store start again, and keeps the mark as a report. */
export async function unmarkRepair(logDisk: Disk, part: RepairedPart): Promise<void> {
  await logDisk.rename(MARKS[part], REPORTS[part])
  await logDisk.syncDirectory()
}

/** The losses of the repairs since the last call of {@link forgetRepairReports}. */
export async function readRepairReports(
  logDisk: Disk,
): Promise<{ readonly wasStateRepaired: boolean; readonly log: LogRepair | undefined }> {
  return { wasStateRepaired: (await logDisk.list()).includes(REPORTS.state), log: await read(logDisk, REPORTS.log) }
}

export async function hasRepairReports(logDisk: Disk): Promise<boolean> {
  return (await logDisk.list()).some((name) => name === REPORTS.state || name === REPORTS.log)
}

export async function forgetRepairReports(logDisk: Disk): Promise<void> {
  for (const name of Object.values(REPORTS)) await removeSmallFile(logDisk, name)
}

async function read(disk: Disk, name: string): Promise<LogRepair | undefined> {
  const bytes = await readSmallFile(disk, name).catch((error) => {
    if (error.code !== 'CORRUPT') throw error
  })
  const json = bytes && tryParseJson(bytes)
  return v.is(logRepairSchema, json) ? json : undefined
}
