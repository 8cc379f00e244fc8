import type { JobProgress } from '@cordillera/backup'
import { estimatedDuration, mebibytes } from '@cordillera/base'
import type { Output } from '../command-context.js'
import { cellText, entriesText } from './table.js'

/** A quicker step needs no progress, and an earlier rate would be noise. */
const FIRST_LINE_MS = 1_000
/** Lines become rarer, so that a log of several hours stays readable. */
const PAUSE_MS_MAX = 30_000
const BAR_WIDTH = 20

const pauseAfter = (elapsedMs: number): number => Math.min(PAUSE_MS_MAX, Math.max(FIRST_LINE_MS, elapsedMs / 5))

/** Prints the progress of one step to standard error, with its rate and the time left. */
export function progressLines({ io, isJson }: Output, step: string, now = () => performance.now()) {
  let first: { readonly atMs: number; readonly bytes: number } | undefined
  let dueMs = 0
  let lastLine = ''
  return ({ entries, bytes, totalBytes }: JobProgress): void => {
    const nowMs = now()
    if (first === undefined) {
      first = { atMs: nowMs, bytes }
      dueMs = nowMs + FIRST_LINE_MS
    }
    if (nowMs < dueMs) return
    const elapsedMs = nowMs - first.atMs
    dueMs = nowMs + pauseAfter(elapsedMs)
    const bytesPerSec = Math.round((1_000 * (bytes - first.bytes)) / elapsedMs)
    const leftMs =
      totalBytes === undefined || bytesPerSec === 0 ? null : Math.round((1_000 * (totalBytes - bytes)) / bytesPerSec)
    const left = leftMs === null ? 'time left not known yet' : `${estimatedDuration(leftMs)} left`
    const text = `${step}: ${entriesText(entries)}, ${mebibytes(bytes)}, ${mebibytes(bytesPerSec)}/s, ${left}`
    const line = isJson ? JSON.stringify({ step, entries, bytes, bytesPerSec, leftMs }) : text
    if (line !== lastLine) io.err(`${line}\n`)
    lastLine = line
  }
}

export interface ProgressBar {
  /**
   * `left` and `done` have any one unit. `done` may precede the command. The bar never shrinks.
   * If `left` is unknown, only the text is shown.
   */
  update(text: string, left: number | undefined, done?: number): void
  /** Prints each note once, on a line of its own. */
  note(...notes: readonly string[]): void
  /** Call this before any other output. */
  clear(): void
}

/** Redraws a bar on a terminal, and prints plain lines elsewhere. With JSON, it prints nothing. */
export function progressBar({ io, isJson }: Output, now = () => performance.now()): ProgressBar {
  const startMs = now()
  let total = 0
  let percent = 0
  let dueMs = startMs
  let isDrawn = false
  let lastLine = ''
  const printedNotes = new Set<string>()
  function clear(): void {
    if (isDrawn) io.clearErrLine?.()
    isDrawn = false
  }
  function note(...notes: readonly string[]): void {
    clear()
    for (const text of notes) {
      if (!isJson && !printedNotes.has(text)) io.err(`${cellText(text)}\n`)
      printedNotes.add(text)
    }
  }
  function update(text: string, left: number | undefined, done = 0): void {
    if (isJson) return
    clear()
    if (left !== undefined) {
      total = Math.max(total, done + left)
      if (total > 0) percent = Math.max(percent, Math.floor((100 * (total - left)) / total))
    }
    const line = left === undefined ? text : `${percent} %, ${text}`
    const columns = io.errColumns?.()
    if (columns) {
      const bar = '#'.repeat(Math.floor((BAR_WIDTH * percent) / 100)).padEnd(BAR_WIDTH, '.')
      // A line that wraps cannot be redrawn.
      io.err((left === undefined ? line : `[${bar}] ${line}`).slice(0, columns - 1))
      isDrawn = true
    } else if (now() >= dueMs && line !== lastLine) {
      lastLine = line
      dueMs = now() + pauseAfter(now() - startMs)
      io.err(`${line}\n`)
    }
  }
  return { update, note, clear }
}
