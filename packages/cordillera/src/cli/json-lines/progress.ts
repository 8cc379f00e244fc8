import { mebibytes } from '@cordillera/base'
import type { CommandIo } from '../command-context.js'
import type { ProgressBar } from '../output/progress-lines.js'
import { entriesText } from '../output/table.js'

/** The time before the first drawing, and between two. A quick `kv export | head` gets none. */
const REDRAW_MS = 500

/** Returns a function that shows the totals so far, if standard error is a terminal. */
export function terminalProgress(io: CommandIo, bar: ProgressBar, totalBytes?: number) {
  const startMs = performance.now()
  let dueMs = startMs + REDRAW_MS
  return (entries: number, bytes: number): void => {
    const nowMs = performance.now()
    if (nowMs < dueMs || !io.errColumns?.()) return
    dueMs = nowMs + REDRAW_MS
    const text = `${entriesText(entries)}, ${mebibytes(bytes)}, ${mebibytes((1_000 * bytes) / (nowMs - startMs))}/s`
    bar.update(text, totalBytes === undefined ? undefined : Math.max(0, totalBytes - bytes), bytes)
  }
}
