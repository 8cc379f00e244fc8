import type { Progress } from '@cordillera/backup'
import { mebibytes, roughDuration } from '@cordillera/base'
import type { Output } from './command-context.js'
import { entriesText } from './table.js'

const FIRST_LINE_MS = 1_000
/** Lines become rarer, so that a log of several hours stays readable. */
const PAUSE_MS_MAX = 30_000

/** Prints the progress of one step to standard error, with its rate and the time left. */
export function progressLines({ io, isJson }: Output, step: string, now = () => performance.now()) {
  let first: { readonly atMs: number; readonly bytes: number } | undefined
  let dueMs = 0
  return ({ entries, bytes, totalBytes }: Progress): void => {
    const nowMs = now()
    if (first === undefined) {
      first = { atMs: nowMs, bytes }
      dueMs = nowMs + FIRST_LINE_MS
    }
    if (nowMs < dueMs) return
    const elapsedMs = nowMs - first.atMs
    dueMs = nowMs + Math.min(PAUSE_MS_MAX, Math.max(FIRST_LINE_MS, elapsedMs / 5))
    const bytesPerSec = Math.round((1_000 * (bytes - first.bytes)) / elapsedMs)
    const leftMs =
      totalBytes === undefined || bytesPerSec === 0 ? null : Math.round((1_000 * (totalBytes - bytes)) / bytesPerSec)
    const left = leftMs === null ? 'time left not known yet' : `about ${roughDuration(leftMs)} left`
    const text = `${step}: ${entriesText(entries)}, ${mebibytes(bytes)}, ${mebibytes(bytesPerSec)}/s, ${left}`
    io.err(`${isJson ? JSON.stringify({ step, entries, bytes, bytesPerSec, leftMs }) : text}\n`)
  }
}
