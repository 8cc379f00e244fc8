import { constants } from 'node:fs'
import { readFile, rm, writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { type Clock, everyTick, type Logger, mebibytes, type Timer } from '@cordillera/base'
import { describeShortage, type MemoryKills, type MemoryReport, type MemoryUse } from '@cordillera/node'
import { RUN } from '../directory/directory-contents.js'
import { type KillCounts, MemoryMeter } from '../platform/memory-use.js'
import { encodeInPlace, LastExitFile } from './last-exit.js'

/** The contents of `run/memory`. Its times only feed reports. */
interface MemoryFile {
  /** When each kill was noticed, oldest first. */
  readonly killsAtMs: readonly number[]
  /** The evidence for the last one. */
  readonly cause: string
  /** The last sample of a process that has not stopped its node. */
  readonly running?: Sample | undefined
}

interface Sample {
  readonly startedAtMs: number
  readonly use: MemoryUse
  readonly counts: KillCounts | undefined
}

const FILE = 'memory'
const FATAL_ERROR_FILE = 'fatal-error'
/** The last sample must explain a kill, and memory can fill within seconds. */
const SAMPLE_MS = 1_000
/** The lowest of this many samples counts as the size of the heap. It has the least garbage. */
const HEAP_SAMPLES = 10
/** The file is rewritten when memory use has changed by this fraction of its limit. */
const CHANGE_FRACTION = 0.05
/** Keeps the file small if the process is killed again and again. */
const KILLS_MAX = 100
/** A day, so that an administrator still sees in the morning what was killed at night. */
const KEPT_MS = 24 * 3_600_000

/**
 * Measures the memory of a node, and remembers when it ran out.
 *
 * A killed process records nothing, so a running one keeps its last sample in a file, with the
 * kernel's counts of kills. The next start and `doctor` compare the counts. The file only
 * serves diagnosis, so nothing fails if it cannot be read or written.
 */
export class MemoryMonitor {
  readonly #path: string
  readonly #clock: Clock
  readonly #meter: MemoryMeter
  readonly #past: MemoryFile
  readonly #timer: Timer
  #heapSizes: number[] = []
  #sample: Sample
  #saved: Sample | undefined
  #saving: Promise<void> | undefined

  /** Call this right after locking the directory, because a node may run out while it starts. */
  static async start(
    dataPath: string,
    clock: Clock,
    logger: Logger,
    meter = new MemoryMeter(),
  ): Promise<MemoryMonitor> {
    const { file, isNew } = await readKills(dataPath, clock.wallMs(), meter)
    if (isNew) logger.warn('out-of-memory', { detail: file.cause, kills: file.killsAtMs.length })
    const watch = new MemoryMonitor(resolve(dataPath, RUN, FILE), clock, meter, file)
    await watch.#save(watch.#sample, constants.O_CREAT)
    await resetFatalError(dataPath).catch(() => {})
    return watch
  }

  private constructor(path: string, clock: Clock, meter: MemoryMeter, past: MemoryFile) {
    this.#path = path
    this.#clock = clock
    this.#meter = meter
    this.#past = past
    this.#sample = this.#measure(clock.wallMs())
    this.#timer = everyTick(clock, SAMPLE_MS, () => {
      this.#sample = this.#measure(this.#sample.startedAtMs)
      if (this.#saving === undefined && hasChanged(this.#saved, this.#sample)) void this.#save(this.#sample)
    })
  }

  report(): MemoryReport {
    return { ...this.#sample.use, kills: killsOf(this.#past, this.#clock.wallMs()) }
  }

  /** Records that the node was not killed. Never rejects. */
  async close(): Promise<void> {
    this.#timer.cancel()
    await this.#saving
    await this.#save(undefined)
  }

  #measure(startedAtMs: number): Sample {
    const use = this.#meter.use()
    this.#heapSizes = [use.heapUsedBytes, ...this.#heapSizes].slice(0, HEAP_SAMPLES)
    return { startedAtMs, use: { ...use, heapUsedBytes: Math.min(...this.#heapSizes) }, counts: this.#meter.kills() }
  }

  #save(running: Sample | undefined, flags = 0): Promise<void> {
    this.#saved = running
    const options = { flag: constants.O_WRONLY | flags, mode: 0o600 }
    this.#saving = writeFile(this.#path, encodeInPlace({ ...this.#past, running }), options)
      .catch(() => {})
      .finally(() => {
        this.#saving = undefined
      })
    return this.#saving
  }
}

/**
 * Makes Node.js leave a report when the heap is full, because no JavaScript runs after that. This
 * affects the whole process, so it yields to an administrator's own settings for reports.
 */
export function reportFatalErrors(dataPath: string): void {
  const { report } = process
  if (report.reportOnFatalError || report.reportOnSignal || report.reportOnUncaughtException) return
  const place = { directory: resolve(dataPath, RUN), filename: FATAL_ERROR_FILE }
  // Without `excludeNetwork`, the dying process would look up the name of every client.
  Object.assign(report, { ...place, reportOnFatalError: true, excludeNetwork: true, excludeEnv: true })
}

/** For `doctor --data`. `endedLastRun` is true if the store has not started since the last kill. */
export async function readMemoryKills(
  dataPath: string,
  isRunning: boolean,
  meter = new MemoryMeter(),
): Promise<{ kills: MemoryKills; endedLastRun: boolean }> {
  const nowMs = Date.now()
  const { file, isNew } = isRunning
    ? { file: await readMemoryFile(dataPath), isNew: false }
    : await readKills(dataPath, nowMs, meter)
  return { kills: killsOf(file, nowMs), endedLastRun: isNew }
}

/** Adds the end of the last process to the recorded kills, if it ran out of memory. */
async function readKills(dataPath: string, nowMs: number, meter: MemoryMeter) {
  const { running, ...past } = await readMemoryFile(dataPath)
  const cause = running && (await tryExplainEnd(dataPath, running, meter).catch(() => undefined))
  if (cause === undefined) return { file: past, isNew: false }
  const killsAtMs = [...past.killsAtMs.filter((atMs) => nowMs - atMs < KEPT_MS), nowMs].slice(-KILLS_MAX)
  return { file: { killsAtMs, cause }, isNew: true }
}

async function tryExplainEnd(dataPath: string, last: Sample, meter: MemoryMeter): Promise<string | undefined> {
  const { at = '' } = await new LastExitFile(dataPath).read()
  if (Date.parse(at) >= last.startedAtMs) return undefined
  const { use, counts: before } = last
  const fatalError = await readFile(join(dataPath, RUN, FATAL_ERROR_FILE), 'utf8').catch(() => '')
  if (/"trigger": ?"OOMError"/.test(fatalError))
    return `Its JavaScript heap reached V8's limit of ${mebibytes(use.heapLimitBytes)}.`

  const now = meter.kills(before?.group?.path)
  const lastUse = `The last sample shows ${mebibytes(use.usedBytes)} in use, of ${mebibytes(use.limitBytes)}.`
  const canCompare = before !== undefined && now?.boot === before.boot
  if (canCompare && before.group !== undefined && now.group?.inode === before.group.inode) {
    if (now.group.kills > before.group.kills)
      return `It recorded no exit, and the kernel's OOM killer has killed a process in its control group. ${lastUse}`
  } else if (canCompare && now.machine > before.machine) {
    return `It recorded no exit, and the kernel's OOM killer has killed a process on this machine, probably this one. ${lastUse}`
  }
  // Counts that did not rise clear the kernel, but not V8.
  const shortage = describeShortage(canCompare ? { ...use, usedBytes: 0 } : use)
  return shortage && `It recorded no exit, and probably ran out. In its last sample, ${shortage}.`
}

async function readMemoryFile(dataPath: string): Promise<MemoryFile> {
  try {
    const { killsAtMs, cause, running } = JSON.parse(await readFile(join(dataPath, RUN, FILE), 'utf8'))
    return { killsAtMs: killsAtMs.filter(Number.isFinite), cause: String(cause), running: running ?? undefined }
  } catch {
    return { killsAtMs: [], cause: '' }
  }
}

/** Node.js keeps the mode of an existing file. Its report may list environment variables. */
async function resetFatalError(dataPath: string): Promise<void> {
  const path = join(dataPath, RUN, FATAL_ERROR_FILE)
  await rm(path, { force: true })
  if (process.report.filename === FATAL_ERROR_FILE) await writeFile(path, '', { mode: 0o600 })
}

function killsOf({ killsAtMs, cause }: MemoryFile, nowMs: number): MemoryKills {
  const agoMs = killsAtMs.map((atMs) => Math.max(0, nowMs - atMs)).filter((ms) => ms < KEPT_MS)
  return { agoMs, cause: agoMs.length > 0 ? cause : '' }
}

function hasChanged(saved: Sample | undefined, { use, counts }: Sample): boolean {
  return (
    saved === undefined ||
    saved.counts?.machine !== counts?.machine ||
    saved.counts?.group?.kills !== counts?.group?.kills ||
    saved.use.limitBytes !== use.limitBytes ||
    Math.abs(saved.use.usedBytes - use.usedBytes) > CHANGE_FRACTION * use.limitBytes ||
    Math.abs(saved.use.heapUsedBytes - use.heapUsedBytes) > CHANGE_FRACTION * use.heapLimitBytes
  )
}
