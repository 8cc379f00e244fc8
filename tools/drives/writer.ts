import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { open } from 'cordillera'
import { EventJournal, LETTERS, WriteLoad } from './load.ts'
import { nowMs } from './recording-drive.ts'

/** An application that opens a database, writes, and then closes it or is killed. */

const PAUSE_MS = 15
/** Keeps the amount of data, and so the cost of each cut, low while the chores take their time. */
const PAUSE_DURING_CHORES_MS = 150
/** The second backup deletes the first. */
const BACKUPS = 2

export interface WriterPlan {
  loadMs: number
  syncEvery?: number
  hasChores?: boolean
  isKilled?: boolean
}
export type WriterOptions = WriterPlan & { root: string; journalPath: string; lanes: number[]; sync: boolean }

const options = JSON.parse(process.argv[2]!) as WriterOptions
const { root, journalPath, lanes, sync, loadMs, syncEvery, hasChores, isKilled } = options
const journal = new EventJournal(journalPath)

/** Runs a phase that promises to make all earlier writes durable. */
async function durably(name: string, work: () => Promise<unknown>) {
  const sinceMs = nowMs()
  await journal.phase(name, work)
  journal.note({ is: 'durable', name, sinceMs })
}

const db = open<string, Buffer>(join(root, 'data'), { valueEncoding: 'buffer', sync })
await durably('opening', () => db.open())
const load = new WriteLoad(db, journal, { lanes, size: 'mixed', pauseMs: PAUSE_MS, isDurable: sync, syncEvery })
const lock = await db.session().lock(`lock-${lanes[0]}`)
journal.note({ is: 'locked', version: lock.token })
await journal.phase('load', () => pause(loadMs))
if (hasChores) {
  await journal.phase('split', () => db.presplit(LETTERS.slice(1)))
  load.pauseMs = PAUSE_DURING_CHORES_MS
  await journal.phase('compaction', () => db.compactRange({ prefix: '' }))
  for (let i = 0; i < BACKUPS; i++) await durably('backup', () => db.backup(join(root, 'backups'), { keep: 1 }))
}
if (load.errors.length > 0) throw load.errors[0]
if (isKilled) {
  journal.note({ is: 'killed', lanes })
  process.kill(process.pid, 'SIGKILL')
}
await load.stop()
await durably('close', () => db.close())
