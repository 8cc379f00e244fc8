import { Buffer } from 'node:buffer'
import { conflict, type Version } from '@cordillera/base'
import { TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { tryParseJson } from '@cordillera/router'
import * as v from 'valibot'
import type { BackupJobContext } from './backup-job-context.js'
import type { Backup, BackupChoice } from './catalog.js'
import { partSchema } from './format.js'
import { isProblem, tryFile } from './location.js'
import { covers, type KeyspacePart } from './part.js'
import { MARK_NAME, oldPinMs } from './pin.js'

/** A restore that has begun to write. Its *mark*, a file in its backup's folder, says so. */
export interface UnfinishedRestore {
  readonly targetId: string
  /** A version of the target from before the first write. */
  readonly begunAt: Version
  /** The version that it restores. */
  readonly at: Version
  /** The keys of the target that it writes. */
  readonly part: KeyspacePart
}

type Mark = UnfinishedRestore & { readonly path: string }

/** Fits a part with the longest prefix, even if JSON escapes each byte. */
const MARK_BYTES_MAX = 1 << 20

function pathOf(backup: Backup, { targetId, begunAt, at }: UnfinishedRestore): string {
  return `${backup.path}/unfinished-${targetId}-${begunAt}-${at}`
}

/** Resolves to false if the location takes no mark, for example because it is read-only. */
export async function tryMark(job: BackupJobContext, backup: Backup, restore: UnfinishedRestore): Promise<boolean> {
  const written = await tryFile(job, pathOf(backup, restore), async (path) => {
    // A full disk may still take an empty file.
    await job.files.write(path, Buffer.from(restore.part === null ? '' : JSON.stringify(restore.part)))
    await job.files.syncFolder(backup.path)
  })
  return !isProblem(written)
}

/** For a restore that has failed before its first write. */
export function unmark(job: BackupJobContext, backup: Backup, restore: UnfinishedRestore): Promise<void> {
  return job.cleanUp(pathOf(backup, restore))
}

export async function listMarks(job: BackupJobContext, backup: Backup): Promise<Mark[]> {
  if (backup.summary === undefined) return []
  const marks: Mark[] = []
  for (const name of await job.files.list(backup.path)) {
    const path = `${backup.path}/${name}`
    const [, targetId, begunAt, at] = MARK_NAME.exec(name) ?? []
    const pinnedMs = oldPinMs(job, name)
    if (targetId !== undefined) {
      // A mark that is empty or unreadable stands for all keys of its backup.
      const read = await tryFile(job, path, () => job.files.read(path, MARK_BYTES_MAX))
      const given = read === undefined || isProblem(read) ? undefined : tryParseJson(read)
      const part = v.is(partSchema, given) ? given : backup.summary.part
      marks.push({ path, targetId, begunAt: Number(begunAt), at: Number(at), part })
    } else if (pinnedMs !== undefined) {
      const { clusterId, part } = backup.summary
      marks.push({ path, targetId: clusterId, begunAt: pinnedMs * TIMESTAMPS_PER_MS, at: backup.first, part })
    }
  }
  return marks
}

/**
 * Removes the marks of a restore that has succeeded, and of the earlier ones whose keys it covered.
 * A mark that cannot be removed only keeps its backup and its `CONFLICT`, which names the file.
 */
export async function clearMarks(job: BackupJobContext, backups: readonly Backup[], done: UnfinishedRestore) {
  for (const backup of backups) {
    const marks = await tryFile(job, backup.path, () => listMarks(job, backup))
    for (const { path, targetId, begunAt, part } of isProblem(marks) ? [] : marks) {
      if (targetId === done.targetId && begunAt <= done.begunAt && covers(done.part, part)) await job.cleanUp(path)
    }
  }
}

/**
 * Throws `CONFLICT` if the chosen moment comes after the start of an unfinished restore into the
 * backup's own cluster. It may hold the half-restored data, so a repetition of that restore would
 * succeed and change nothing.
 */
export async function checkNoUnfinishedRestore(job: BackupJobContext, chosen: BackupChoice): Promise<void> {
  const affects = ({ targetId, begunAt, part }: Mark): boolean =>
    targetId === chosen.backup.summary?.clusterId &&
    begunAt < chosen.at &&
    (covers(part, chosen.part) || covers(chosen.part, part))
  for (const backup of chosen.begun) {
    const mark = (await listMarks(job, backup)).find(affects)
    if (mark === undefined) continue
    const moment = backup.log === undefined ? '' : `, and ${mark.at} as "at"`
    throw conflict(
      `a restore of ${backup.path} was interrupted or still runs, so the newest moment may hold half-restored data. To finish it, give that folder as the location${moment}. To give it up, delete ${mark.path}`,
    )
  }
}
