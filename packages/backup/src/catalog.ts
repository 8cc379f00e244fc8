import { type CordilleraError, conflict, notFound, type Version } from '@cordillera/base'
import type { CopyOptions } from '@cordillera/database'
import { BackupJobContext } from './backup-job-context.js'
import { FOLDER_NAME, MANIFEST, type Manifest, timeOf, totalOf } from './format.js'
import type { BackupHost } from './host.js'
import { checkChunk, damaged, type FileProblem, isProblem, tryFile, tryReadManifest } from './location.js'
import { type BackupLog, holesIn, type LogFile, listLog, readLogFile, unbrokenFrom } from './log.js'
import { covers, describePart, isSamePart, type KeyspacePart } from './part.js'

/** One folder of a location, and the versions that it restores. */
export interface Backup {
  readonly path: string
  readonly name: string
  /** Undefined if the manifest cannot be read. */
  readonly summary: BackupSummary | undefined
  readonly log: BackupLog | undefined
  /** It restores every version from `first` to `last`, and nothing if `last` is lower. */
  readonly first: Version
  readonly last: Version
  /** What `last` would be without the problems. */
  readonly promised: Version
  /** Only those that a listing shows. A check of the contents may find more. */
  readonly problems: readonly FileProblem[]
}

/** A listing keeps no chunks, so that its memory does not grow with the data. */
export interface BackupSummary extends Omit<Manifest, 'chunks' | 'config'> {
  readonly entries: number
  readonly bytes: number
}

/** Keeps an error message readable in a location with hundreds of backups. */
const NAMED_TIMES_MAX = 8

/** Lists the finished backups, oldest first. The location may also be the folder of one backup. */
export async function listBackups(job: BackupJobContext, location: string): Promise<Backup[]> {
  const names = await job.files.list(location)
  const [, parent = '', own = ''] = /^(.*)[\\/]([^\\/]+)$/.exec(location) ?? []
  const isOne = names.some((name) => name === MANIFEST || /^[0-9a-f]{64}\.gz$/.test(name))
  const isFinished = (name: string): boolean => FOLDER_NAME.test(name) && !name.includes('.')
  const root = isOne || (isFinished(own) && (await job.files.list(parent)).includes(own)) ? parent : location
  const logs = new Map<string, BackupLog>()
  const backups: Backup[] = []
  for (const name of root === location ? names.filter(isFinished) : [own]) {
    const path = `${root}/${name}`
    const manifest = await tryReadManifest(job, path)
    if (isProblem(manifest)) {
      // `keep` in another process may have deleted it just now.
      if (!(await job.files.list(root)).includes(name)) continue
      const first = Number(FOLDER_NAME.exec(name)?.[1] ?? 1)
      backups.push({
        path,
        name,
        summary: undefined,
        log: undefined,
        first,
        last: 0,
        promised: first,
        problems: [manifest],
      })
      continue
    }
    if (manifest.log !== null && !logs.has(manifest.log)) {
      logs.set(manifest.log, await listLog(job, `${root}/log/${manifest.log}`))
    }
    const log = logs.get(manifest.log ?? '')
    backups.push({ path, name, summary: summarize(manifest), log, first: manifest.to, ...reachOf(manifest, log) })
  }
  return backups.sort((a, b) => a.first - b.first)
}

/** The folder that holds a backup, its siblings and their logs. */
export function rootOf({ path, name }: Backup): string {
  return path.slice(0, -name.length - 1)
}

/** Lists a backup and those beside it. A folder that was copied alone may have any parent. */
export async function listWithSiblings(job: BackupJobContext, backup: Backup): Promise<Backup[]> {
  const found = await tryFile(job, rootOf(backup), (root) => listBackups(job, root))
  const others = isProblem(found) ? [] : found.filter(({ path }) => path !== backup.path)
  return [...others, backup].sort((a, b) => a.first - b.first)
}

function summarize({ chunks, config: _, ...rest }: Manifest): BackupSummary {
  return { ...rest, ...totalOf(chunks) }
}

function reachOf({ from, to }: Manifest, log: BackupLog | undefined): Pick<Backup, 'last' | 'promised' | 'problems'> {
  if (log === undefined) return { last: to, promised: to, problems: [] }
  const promised = log.segments.reduce((highest, { upTo }) => Math.max(highest, upTo), Math.max(to, log.end))
  return { last: unbrokenFrom(log, from).reached, promised, problems: holesIn(log, from, promised) }
}

/** Backups of one cluster and one part form a series. Retention and links stay within it. */
export function inSeries(backups: readonly Backup[], clusterId: string, part: KeyspacePart): Backup[] {
  return backups.filter(({ summary }) => summary?.clusterId === clusterId && isSamePart(summary.part, part))
}

/** The versions that a caller accepts. A time stands for a thousand of them. */
export interface PointInTime {
  readonly earliest: Version
  readonly latest: Version
}

/** The source of a restore. */
export interface BackupChoice {
  readonly backup: Backup
  readonly part: KeyspacePart
  /** The version to restore. */
  readonly at: Version
  /** All fitting backups that had begun by the wanted moment. */
  readonly begun: readonly Backup[]
  /** The caller gave this backup's own time or version, and not just one that its log covers. */
  readonly isNamed: boolean
}

/** Chooses what to restore. It never guesses the database, or falls back to another moment. */
export function chooseBackup(
  backups: readonly Backup[],
  location: string,
  wanted: KeyspacePart,
  moment: PointInTime | undefined,
): BackupChoice {
  if (backups.length === 0) throw noBackups(location)
  const parts = backups.flatMap(({ summary }) => (summary === undefined ? [] : [summary.part]))
  // A location with backups of only one part needs no selection.
  const isOnlyPart = parts.length > 0 && parts.every((one) => isSamePart(one, parts[0]!))
  const part = isOnlyPart && covers(wanted, parts[0]!) ? parts[0]! : wanted
  const fitting = backups.filter(({ summary }) => summary === undefined || covers(summary.part, part))
  if (fitting.length === 0) {
    const held = [...new Set(parts.map(describePart))].slice(0, NAMED_TIMES_MAX).join('; ')
    throw notFound(`${location} has no backup of ${describePart(part)}. It has backups of ${held}`)
  }
  // Even the target's own backup may be the wrong one, if it was saved before it got its data.
  const related = backups.filter(({ summary }) => summary && (covers(summary.part, part) || covers(part, summary.part)))
  if (moment === undefined && newestByCluster(related).size > 1) {
    throw ambiguous(`${location} has backups of several databases`, related)
  }
  const newest = fitting.reduce((highest, { promised }) => Math.max(highest, promised), 0)
  const { earliest, latest } = moment ?? { earliest: newest, latest: newest }
  const begun = fitting.filter(({ first }) => first <= latest)
  const reaching = begun.filter(({ first, last }) => last >= Math.max(first, earliest))
  if (newestByCluster(reaching).size > 1) {
    throw ambiguous(`${location} has backups of several databases for that moment`, reaching)
  }
  const backup = reaching.at(-1)
  // The version just before the millisecond excludes every write that began in it.
  const at = backup && Math.max(backup.first, earliest === latest ? earliest : earliest - 1)
  if (backup !== undefined) return { backup, part, at: at!, begun, isNamed: backup.first >= earliest }
  const others = `These times can be restored: ${describeTimes(fitting)}`
  const broken = begun.findLast(({ promised }) => promised >= earliest)
  if (broken !== undefined) throw damaged(broken.problems, others)
  throw notFound(`no backup in ${location} reaches ${timeOf(earliest)}. ${others}`)
}

/** Throws `CONFLICT` if the caller may have meant the backup of another database. */
export function checkOrigin({ backup, begun, isNamed }: BackupChoice, targetId: string): void {
  if (backup.summary?.clusterId === targetId) return
  const clusters = newestByCluster(begun)
  // If two databases share a location, `replace` would give one of them the data of the other.
  if (clusters.has(targetId)) {
    throw ambiguous(`${backup.path} is from another database, and the target has its own backups beside it`, begun)
  }
  if (clusters.size > 1 && !isNamed) {
    throw ambiguous(`${backup.path} reaches that moment, but there are backups of another database beside it`, begun)
  }
}

function newestByCluster(oldestFirst: readonly Backup[]): Map<string, Backup> {
  return new Map(oldestFirst.flatMap((backup) => (backup.summary ? [[backup.summary.clusterId, backup] as const] : [])))
}

function ambiguous(reason: string, candidates: readonly Backup[]): CordilleraError {
  const named = [...newestByCluster(candidates)].map(
    ([id, { path, summary }]) => `${path} (cluster ${id.slice(0, 8)}, entries: ${summary!.entries})`,
  )
  return conflict(
    `${reason}. The newest of each: ${listLast(named)}. Give one of these folders as the location, or another one from "cordillera backup ls", which also names the folder of an unfinished restore`,
  )
}

/** The periods that can be restored, oldest first. A plain backup is a period of one version. */
export function periodsOf(backups: readonly Backup[]): { first: Version; last: Version }[] {
  const periods: { first: Version; last: Version }[] = []
  for (const { first, last } of backups.filter((backup) => backup.last >= backup.first)) {
    const before = periods.at(-1)
    if (before === undefined || before.last < first) periods.push({ first, last })
    else before.last = Math.max(before.last, last)
  }
  return periods
}

function describeTimes(backups: readonly Backup[]): string {
  const times = periodsOf(backups).map(({ first, last }) =>
    first === last ? timeOf(first) : `${timeOf(first)} to ${timeOf(last)}`,
  )
  return listLast(times)
}

function listLast(items: readonly string[]): string {
  const older = items.length > NAMED_TIMES_MAX ? [`${items.length - NAMED_TIMES_MAX} older ones`] : []
  return [...older, ...items.slice(-NAMED_TIMES_MAX)].join(', ') || 'none'
}

export function noBackups(location: string): CordilleraError {
  return notFound(`there is no backup in ${location}`)
}

export interface Verification {
  /** The number of backups in the location. */
  readonly backups: number
  /** The number of manifests, chunks and log files that were checked. */
  readonly files: number
  /** At most one for each file. */
  readonly problems: FileProblem[]
}

/** Reads every file of every backup and log in full. Rejects only if there is no backup. */
export function verifyBackups(host: BackupHost, location: string, options: CopyOptions): Promise<Verification> {
  return BackupJobContext.run(host, options, async (job) => {
    const backups = await listBackups(job, location)
    if (backups.length === 0) throw noBackups(location)
    job.totalBytes = backups.reduce((sum, { summary }) => sum + (summary?.bytes ?? 0), 0)
    const problemsOf = new Map(backups.map(({ name, problems }) => [name, [...problems]]))
    /** A log file belongs to the newest base that needs it, because that one is deleted last. */
    const logFiles = new Map<LogFile, Backup>()
    let files = 0
    for (const backup of backups) {
      const { path, name, summary, log } = backup
      if (summary === undefined) continue
      const problems = problemsOf.get(name)!
      const manifest = await tryReadManifest(job, path)
      if (isProblem(manifest)) problems.push(manifest)
      else {
        files += 1 + manifest.chunks.length
        await job.inParallel(2, manifest.chunks, async (chunk) => {
          await job.throttle(chunk.bytes)
          const problem = await checkChunk(job, path, manifest, chunk)
          if (problem !== undefined) problems.push(problem)
          job.advance(chunk.entries, chunk.bytes)
        })
      }
      for (const segment of log?.segments ?? []) {
        if (segment.upTo > summary.from) for (const file of segment.files) logFiles.set(file, backup)
      }
    }
    for (const [file, { name, summary }] of logFiles) {
      const problem = await tryFile(job, file.path, async () => {
        for await (const _ of readLogFile(job, file, summary!.part));
      })
      if (problem !== undefined) problemsOf.get(name)!.push(problem)
    }
    // The files of a backup that `keep` has deleted meanwhile are not damaged.
    const remaining = (await listBackups(job, location)).filter(({ name }) => problemsOf.has(name))
    if (remaining.length === 0) throw notFound(`the backups in ${location} were deleted during the check; try again`)
    const problems = remaining.flatMap(({ name }) => problemsOf.get(name)!)
    const distinct = [...new Map(problems.map((problem) => [problem.path, problem])).values()]
    return { backups: remaining.length, files: files + logFiles.size, problems: distinct }
  })
}
