import type { Heat } from '@cordillera/api'
import { countWhile, type Key, type NodeId } from '@cordillera/base'

/** Fine enough to see a hot spot move. Shorter steps would take more memory for the same hour. */
export const HEAT_STEP_MS = 10_000
/** One hour of steps. */
export const HEAT_COLUMNS_MAX = 360
/** The console's heatmap has fewer pixels than this from top to bottom. */
const ROWS_MAX = 512
/** Sorts after every key, because the characters of a key are bytes. */
export const NO_END = '\u0100'

/** The samples of one node. */
export interface HeatReport {
  /** The node has run before, and has forgotten the samples of that time. */
  readonly hasRestarted?: boolean
  readonly keys: readonly Key[]
  /**
   * `timeMs` is a multiple of {@link HEAT_STEP_MS}. `cells` has four 32-bit floats per range: the
   * indexes of its start and end in `keys`, and its reads and writes per second.
   */
  readonly samples: readonly { readonly timeMs: number; readonly cells: Uint8Array }[]
}

/**
 * Joins the samples of all nodes into a grid whose last column is at `lastMs`. Rows are keys and
 * not ranges, so a hot spot keeps its place through splits. `starts` adds rows for idle ranges.
 * A range's rate is divided evenly among its rows, so each column adds up to the measured load.
 * `continuedRows` says which rows belong together, since only their sum was measured.
 */
export function joinHeat(
  reports: readonly HeatReport[],
  { starts, lastMs, silent }: { starts: readonly Key[]; lastMs: number; silent: readonly NodeId[] },
): Omit<Heat, 'restarted'> {
  const rows = chooseRows([...starts, ...reports.flatMap(({ keys }) => keys)])
  const columns = new Map<number, { reads: number[]; writes: number[]; continued: Set<number> }>()
  for (const { keys, samples } of reports) {
    const firstRows = keys.map((key) => countWhile(rows, (row) => row <= key) - 1)
    const endRows = keys.map((key) => countWhile(rows, (row) => row < key))
    for (const { timeMs, cells } of samples) {
      if (timeMs > lastMs || timeMs <= lastMs - HEAT_COLUMNS_MAX * HEAT_STEP_MS) continue
      const { reads, writes, continued } = columns.getOrInsertComputed(timeMs, () => {
        return { reads: rows.map(() => 0), writes: rows.map(() => 0), continued: new Set() }
      })
      // The copy aligns the bytes.
      const values = new Float32Array(new Uint8Array(cells).buffer, 0, cells.length >> 2)
      for (let at = 0; at + 3 < values.length; at += 4) {
        const first = firstRows[values[at]!] ?? rows.length
        // Truncated bounds can be equal.
        const end = Math.min(rows.length, Math.max(first + 1, endRows[values[at + 1]!] ?? 0))
        for (let row = first; row < end; row++) {
          reads[row]! += values[at + 2]! / (end - first)
          writes[row]! += values[at + 3]! / (end - first)
          if (row > first) continued.add(row)
        }
      }
    }
  }
  const timesMs: number[] = []
  for (let timeMs = Math.min(...columns.keys()); timeMs <= lastMs; timeMs += HEAT_STEP_MS) timesMs.push(timeMs)
  return {
    stepMs: HEAT_STEP_MS,
    timesMs,
    rows,
    readsPerSec: timesMs.map((timeMs) => columns.get(timeMs)?.reads.map(roughShare) ?? null),
    writesPerSec: timesMs.map((timeMs) => columns.get(timeMs)?.writes.map(roughShare) ?? null),
    continuedRows: timesMs.map((timeMs) => [...(columns.get(timeMs)?.continued ?? [])].sort((a, b) => a - b)),
    silent,
  }
}

function chooseRows(bounds: readonly Key[]): Key[] {
  const keys = [...new Set(['', ...bounds])].filter((key) => key !== NO_END).sort()
  if (keys.length <= ROWS_MAX) return keys
  return Array.from({ length: ROWS_MAX }, (_, row) => keys[Math.floor((row * keys.length) / ROWS_MAX)]!)
}

/** Keeps three digits even of a small share, because hundreds of them may add up to one rate. */
function roughShare(value: number): number {
  if (value === 0 || value >= 10) return roughly(value)
  const scale = 10 ** (2 - Math.floor(Math.log10(value)))
  return Math.round(value * scale) / scale
}

export function stepOf(wallMs: number, stepMs: number): number {
  return Math.floor(wallMs / stepMs) * stepMs
}

/** Keeps three digits and at most one decimal. More would only make the answers larger. */
export function roughly(value: number): number {
  if (value < 100) return Math.round(value * 10) / 10
  const unit = 10 ** (Math.floor(Math.log10(value)) - 2)
  return Math.round(value / unit) * unit
}
