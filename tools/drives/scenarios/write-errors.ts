import { closeSync, fsyncSync, openSync, writeSync } from 'node:fs'
import { constants } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { open } from 'cordillera'
import { type CodedError, within } from '../../soak/cluster.ts'
import { type Drive, run } from '../drive.ts'
import { judgeDatabase } from '../judge.ts'
import { type Database, EventJournal, type JournalEvent, WriteLoad } from '../load.ts'
import { nowMs } from '../recording-drive.ts'
import type { DriveFaultTrial, Evidence } from '../trial.ts'

/**
 * The drive fails one write, and then works again. The application reopens its database if it has
 * to, and goes on without a reboot, so the page cache hides any block that never reached the drive.
 * Power cuts after each error, and a remount after the last, must find every acknowledged write.
 */

const { EIO, ENOSPC } = constants.errno
/** A thinly provisioned volume fails with ENOSPC, although its file system has room. */
const ERRORS = { EIO, ENOSPC }
/** A fault finds its target by what the write contains. */
const TARGETS = {
  'zeros of a new log file': '\0'.repeat(60_000),
  'batch of the log': 'CBAT',
  'header of a log file': 'CSEG',
  'table of LevelDB': 'filter.leveldb',
  'any write': undefined,
}
type Target = keyof typeof TARGETS
type Strike = { name: string; struckMs: number; untilMs: number }
/** The zeros come most often, because ext4 mishandles a failure of the first write to a block. */
const ROUNDS: Target[][] = [
  ['zeros of a new log file', 'batch of the log', 'zeros of a new log file', 'table of LevelDB'],
  ['batch of the log', 'zeros of a new log file', 'header of a log file', 'any write'],
  ['header of a log file', 'table of LevelDB', 'zeros of a new log file', 'batch of the log'],
]
/** The rounds take these in turn. Their number has no factor in common with that of `ROUNDS`. */
const SYSTEMS = ['ext4', 'ext4-writeback', 'xfs', 'ext4', 'btrfs'] as const
/** A fault that has not struck after this many writes is withdrawn, and does not count. */
const WRITES_UNTIL_WITHDRAWAL = 150
/** About 1 MB, which fills a small log file, and so reaches the blocks of the failed write. */
const WRITES_AFTER_ERROR = 90
const CUTS_PER_ERROR = 2
const MISSED_ROUNDS_MAX = 5
const LANES = 2
const POLL_MS = 20

export default async function writeErrors(trial: DriveFaultTrial) {
  for (let round = 0, errors = 0, missedRounds = 0; errors < trial.count; round++) {
    const drive = trial.bay.format(SYSTEMS[round % SYSTEMS.length]!)
    const targets = ROUNDS[round % ROUNDS.length]!.slice(0, trial.count - errors)
    const recording = record(trial, drive, targets, round % 2 === 0)
    const { events, strikes } = await within('the application to recover', recording)
    for (const strike of strikes) await cutAfter(trial, drive, events, strike)
    const remounted = drive.cut({ atMs: nowMs(), keptPercent: 100 })
    const names = strikes.map(({ name }) => name).join(', ')
    await check(trial, { what: `a remount of ${drive.system} after ${names}`, drives: [remounted], events })
    trial.tally('remounts', drive.system)
    drive.drop()
    errors += strikes.length
    missedRounds = strikes.length > 0 ? 0 : missedRounds + 1
    if (missedRounds === MISSED_ROUNDS_MAX) throw new Error('The faults no longer strike. Check their targets.')
  }
}

/** Writes all the time, and opens its database again whenever a write has failed. */
class ReopeningWriter {
  readonly root: string
  readonly losesCache: boolean
  journal = new EventJournal()
  /** True once the file system has given up, which only a remount mends. */
  hasLostFileSystem = false
  /** Exists after the first write. */
  db!: Database
  #loads: WriteLoad[] = []
  #isOpen = false

  /** With `losesCache`, the kernel forgets the cached files before each opening. */
  constructor(root: string, losesCache: boolean) {
    this.root = root
    this.losesCache = losesCache
  }

  get #acknowledged() {
    return this.#loads.reduce((sum, { acknowledged }) => sum + acknowledged, 0)
  }

  /** Runs until `count` more writes are acknowledged, or until `isDone` returns true. */
  async write(count: number, isDone = () => false) {
    const goal = this.#acknowledged + count
    while (this.#acknowledged < goal && !isDone() && !this.hasLostFileSystem) {
      if (!this.#isOpen) await this.#open()
      else if (this.#loads.at(-1)!.errors.length > 0) await this.close()
      await pause(POLL_MS)
    }
  }

  /** Makes LevelDB write a table, which this little data would not. */
  async compact() {
    if (this.#isOpen) await this.db.compactRange({ prefix: '' }).catch((error) => this.#noteError('compact', error))
  }

  async close() {
    if (!this.#isOpen) return
    this.#isOpen = false
    await this.#loads.at(-1)!.stop()
    await this.db.close().catch((error) => this.#noteError('close', error))
  }

  async #open() {
    if (this.losesCache) evictFilesIn(this.root)
    this.db = open<string, Buffer>(join(this.root, 'data'), { valueEncoding: 'buffer' })
    try {
      await this.db.open()
    } catch (error) {
      this.#noteError('open', (error as Error).cause ?? error)
      this.hasLostFileSystem = !canWriteIn(this.root)
      // The one error may strike while the database opens, but the next attempt must then succeed.
      if (this.hasLostFileSystem || this.journal.events.at(-2)?.is !== 'open-failed') return
      throw new Error('The database does not open, although its drive works again.', { cause: error })
    }
    this.#isOpen = true
    const lanes = Array.from({ length: LANES }, (_, i) => LANES * this.#loads.length + i)
    this.#loads.push(new WriteLoad(this.db, this.journal, { lanes, size: 'medium', pauseMs: 4 }))
  }

  #noteError(call: 'open' | 'compact' | 'close', error: unknown) {
    const { code, message } = error as CodedError
    this.journal.note({ is: `${call}-failed`, code, message })
  }
}

/** Does what a shortage of memory would. Some kernels then fail reads where a write has failed. */
function evictFilesIn(root: string) {
  try {
    run('find', root, '-type', 'f', '-exec', 'dd', 'if={}', 'iflag=nocache', 'count=0', ';')
  } catch (error) {
    if (canWriteIn(root)) throw error
  }
}

function canWriteIn(root: string) {
  let fd: number | undefined
  try {
    fd = openSync(join(root, 'probe'), 'w')
    writeSync(fd, 'probe')
    fsyncSync(fd)
    return true
  } catch {
    return false
  } finally {
    if (fd !== undefined) closeSync(fd)
  }
}

/** Returns the journal, and for each error that has struck, the time until the next fault. */
async function record(trial: DriveFaultTrial, drive: Drive, targets: Target[], losesCache: boolean) {
  const application = new ReopeningWriter(drive.mount(), losesCache)
  const strikes: Strike[] = []
  await application.write(1)
  for (const target of targets) {
    if (application.hasLostFileSystem) break
    const code = trial.pick(['EIO', 'ENOSPC'] as const)
    const name = `${code} (${target})`
    application.journal.note({ is: 'fault', name })
    drive.fail({ on: 'write', count: 1, errno: ERRORS[code], holding: TARGETS[target] })
    if (target === 'table of LevelDB') await application.compact()
    await application.write(WRITES_UNTIL_WITHDRAWAL, () => drive.strikes > 0)
    drive.heal()
    if (drive.strikes === 0) {
      trial.tally('faults that missed', target)
      continue
    }
    const struckMs = nowMs()
    await application.write(WRITES_AFTER_ERROR)
    strikes.push({ name, struckMs, untilMs: nowMs() })
    trial.tally('write errors', target)
    trial.tally('error codes', code)
    trial.tally('file systems', drive.system)
  }
  await application.close()
  if (application.hasLostFileSystem) trial.tally('file systems that gave up', drive.system)
  drive.unmount()
  return { events: application.journal.events, strikes }
}

/** Cuts the power at the end of the writes that followed an error, and at random among them. */
async function cutAfter(
  trial: DriveFaultTrial,
  drive: Drive,
  events: JournalEvent[],
  { name, struckMs, untilMs }: Strike,
) {
  const flushes = drive.flushes(struckMs, untilMs)
  for (let i = 0; i < CUTS_PER_ERROR; i++) {
    const atMs = i === 0 ? untilMs : (trial.pick(flushes)?.atMs ?? struckMs)
    await check(trial, {
      what: `a cut on ${drive.system} after ${name}`,
      drives: [trial.cut(drive, atMs)],
      events,
      atMs,
    })
    trial.tally('power cuts', drive.system)
  }
}

async function check(trial: DriveFaultTrial, evidence: Evidence & { events: JournalEvent[] }) {
  await trial.examine(evidence, async ([root]) => {
    const db = open<string, Buffer>(join(root!, 'data'), { valueEncoding: 'buffer' })
    await db.open()
    await judgeDatabase(db, evidence.events, evidence.atMs ?? Infinity)
    await db.close()
  })
  evidence.drives[0]!.drop()
}
