import '../slow-clock.ts'
import { spawnSync } from 'node:child_process'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { open, restore } from 'cordillera'
import { type Drive, SYSTEMS } from '../drive.ts'
import { expectNewVersion, judgeDatabase } from '../judge.ts'
import { EventJournal, type JournalEvent } from '../load.ts'
import { nowMs } from '../recording-drive.ts'
import type { DriveFaultTrial } from '../trial.ts'
import type { WriterOptions, WriterPlan } from '../writer.ts'

/**
 * Records the life of a standalone database on each file system, and cuts the power at many moments
 * of that record. Some cuts are followed by a second one, during the recovery from the first.
 */

/** The processes that use the database, one after the other. See writer.ts. */
const LIFE: WriterPlan[] = [
  { loadMs: 2_000 },
  { loadMs: 1_200, syncEvery: 40, isKilled: true },
  { loadMs: 800, hasChores: true },
  { loadMs: 800, isKilled: true },
  { loadMs: 300 },
]
const LANES_PER_WRITER = 3
const WRITER = fileURLToPath(new URL('../writer.ts', import.meta.url))
const WRITER_TIMEOUT_MS = 180_000
/** The cuts take these phases in turn. */
const PHASES = ['load', 'backup', 'opening', 'split', 'load', 'compaction', 'backup', 'close']
const SECOND_CUT_PERCENT = 40
/** The most that `sync: false` may lose, according to the guide. */
const LOSS_MS_MAX = 1_000

export default async function embedded(trial: DriveFaultTrial, { sync } = { sync: true }) {
  let cuts = 0
  for (const [i, system] of SYSTEMS.entries()) {
    const cutsDue = Math.ceil((trial.count * (i + 1)) / SYSTEMS.length)
    if (cuts === cutsDue) continue
    const drive = trial.bay.format(system)
    const events = recordLife(drive, join(trial.scratch, `journal-${system}`), sync)
    for (; cuts < cutsDue; cuts++) await cutDuring(trial, drive, events, PHASES[cuts % PHASES.length]!)
    drive.drop()
  }
}

function recordLife(drive: Drive, journalPath: string, sync: boolean) {
  const root = drive.mount()
  for (const [i, plan] of LIFE.entries()) {
    const lanes = Array.from({ length: LANES_PER_WRITER }, (_, k) => i * LANES_PER_WRITER + k)
    const argument = JSON.stringify({ root, journalPath, lanes, sync, ...plan } satisfies WriterOptions)
    const { status, signal } = spawnSync(process.execPath, [WRITER, argument], {
      stdio: 'inherit',
      timeout: WRITER_TIMEOUT_MS,
    })
    const end = signal ?? status
    if (end !== (plan.isKilled ? 'SIGKILL' : 0)) throw new Error(`Writer ${i + 1} ended with ${end}.`)
  }
  drive.unmount()
  return EventJournal.read(journalPath)
}

/** Mostly picks the end of a flush, when the cache is fullest, and else an acknowledgement. */
function pickMoment(trial: DriveFaultTrial, drive: Drive, events: JournalEvent[], name: string) {
  const phase = trial.pick(events.filter((event) => event.is === 'phase').filter((event) => event.name === name))
  const flushes = drive.flushes(phase.sinceMs, phase.atMs)
  if (flushes.length > 0 && trial.random.below(4) > 0) return trial.pick(flushes).atMs
  // The event after the end of a phase says what that phase has made durable.
  const during = events.slice(0, events.indexOf(phase) + 2).filter(({ atMs }) => atMs > phase.sinceMs)
  const justAfterMs = 0.001
  return (trial.pick(during.filter(({ is }) => is === 'done' || is === 'durable')) ?? phase).atMs + justAfterMs
}

async function cutDuring(trial: DriveFaultTrial, drive: Drive, events: JournalEvent[], phase: string) {
  const atMs = pickMoment(trial, drive, events, phase)
  const what = `a cut on ${drive.system}, in the phase "${phase}"`
  const after = trial.cut(drive, atMs)
  const first = await trial.examine({ what, drives: [after], events, atMs }, async ([root]) => {
    const recovery = await recover(trial, root!, events, atMs)
    if (phase === 'backup') await checkBackup(trial, root!, events, atMs)
    return recovery
  })
  trial.tally('power cuts', phase)
  trial.tally('file systems', drive.system)
  if (first.hasLost) trial.tally('cuts that lost unsynced writes', drive.system)

  if (trial.random.below(100) < SECOND_CUT_PERCENT) {
    const secondMs = trial.pick(after.flushes(0, first.probedMs))?.atMs ?? first.probedMs
    const again = trial.cut(after, secondMs)
    await trial.examine({ what: `a second cut after ${what}`, drives: [again], events, atMs }, async ([root]) => {
      const second = await recover(trial, root!, events, atMs)
      if (secondMs > first.openedMs && second.newestBeginMs < first.newestBeginMs)
        throw new Error('The second cut has lost writes that the first recovery had shown.')
    })
    again.drop()
    trial.tally('second cuts during recovery', drive.system)
  }
  after.drop()
}

async function recover(trial: DriveFaultTrial, root: string, events: JournalEvent[], atMs: number) {
  // The mode is not stored, so either one must be able to recover from the other.
  const db = open<string, Buffer>(join(root, 'data'), { valueEncoding: 'buffer', sync: trial.pick([true, false]) })
  await db.open()
  const openedMs = nowMs()
  const { version, newestBeginMs, unproven } = await judgeDatabase(db, events, atMs)
  for (const { lane, doneMs } of unproven) {
    // The limit only holds while the process lives.
    const killedMs = events.find((event) => event.is === 'killed' && event.lanes.includes(lane))?.atMs ?? Infinity
    const ageMs = Math.min(atMs, killedMs) - doneMs!
    if (ageMs > LOSS_MS_MAX) throw new Error(`The cut has lost a write that was ${Math.round(ageMs)} ms old.`)
  }
  await expectNewVersion(db, ['probe'], version)
  const probedMs = nowMs()
  await db.close()
  return { openedMs, probedMs, newestBeginMs, hasLost: unproven.length > 0 }
}

/** Once a backup has finished, there must always be one with all writes from before it began. */
async function checkBackup(trial: DriveFaultTrial, root: string, events: JournalEvent[], atMs: number) {
  const backup = events
    .filter((event) => event.is === 'durable')
    .findLast((event) => event.name === 'backup' && event.atMs < atMs)
  if (backup === undefined) return
  const target = join(trial.scratch, 'restored')
  await restore(join(root, 'backups'), target, { ignoreClock: true })
  const db = open<string, Buffer>(target, { valueEncoding: 'buffer' })
  const promises = events.filter((event) => event.atMs < backup.sinceMs || event.is === 'begin' || event === backup)
  await judgeDatabase(db, promises, atMs).catch((cause) => {
    throw new Error('The restored backup is wrong.', { cause })
  })
  await db.close()
  rmSync(target, { recursive: true })
  trial.tally('backups restored', 'right')
}
