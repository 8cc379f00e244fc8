import type { Heat } from '@cordillera/api'
import { overlaps, type Span } from './spans.js'

export type HeatMeasure = 'all' | 'reads' | 'writes'

/** Keys and times, not rows and columns, because those differ from one answer to the next. */
export interface HeatZoom extends Span {
  readonly fromMs: number
  readonly toMs: number
}

/** The load of one range at one time. It covers several rows if the range was divided at another. */
export interface HeatCell {
  readonly span: Span
  readonly rate: number
}

export interface HeatGrid {
  readonly stepMs: number
  /** The end of each column. */
  readonly timesMs: readonly number[]
  readonly rows: readonly Span[]
  /** For each time, the cell of each row. Null if nothing was measured. */
  readonly columns: readonly (readonly HeatCell[] | null)[]
  readonly peak: number
}

export function gridOf(heat: Heat, measure: HeatMeasure, zoom?: HeatZoom): HeatGrid {
  const spans = heat.rows.map((start, i): Span => ({ start, end: heat.rows[i + 1] ?? null }))
  const rows = [...spans.keys()].filter((row) => zoom === undefined || overlaps(spans[row]!, zoom))
  const isShown = (ms: number): boolean => zoom === undefined || (ms >= zoom.fromMs && ms <= zoom.toMs)
  const times = [...heat.timesMs.keys()].filter((time) => isShown(heat.timesMs[time]!))
  const columns = times.map((time) => {
    const [reads, writes] = [heat.readsPerSec[time], heat.writesPerSec[time]]
    if (!reads || !writes) return null
    const rates = reads.map((read, row) => (measure === 'writes' ? 0 : read) + (measure === 'reads' ? 0 : writes[row]!))
    const cells = cellsOf(spans, rates, new Set(heat.continuedRows[time]))
    return rows.map((row) => cells[row]!)
  })
  const peak = Math.max(0, ...columns.map((column) => Math.max(0, ...(column ?? []).map(({ rate }) => rate))))
  return {
    stepMs: heat.stepMs,
    timesMs: times.map((time) => heat.timesMs[time]!),
    rows: rows.map((row) => spans[row]!),
    columns,
    peak,
  }
}

/** The rows of one range share a cell, which has the sum of their rates. */
function cellsOf(rows: readonly Span[], rates: readonly number[], continued: ReadonlySet<number>): HeatCell[] {
  const cells: { span: Span; rate: number }[] = []
  for (const [row, span] of rows.entries()) {
    const cell = continued.has(row) ? cells.at(-1)! : { span, rate: 0 }
    if (cell.span !== span) cell.span = { start: cell.span.start, end: span.end }
    cell.rate += rates[row]!
    cells.push(cell)
  }
  return cells
}

export type HeatOrder = 'recent' | 'peak'

interface SpanLoad {
  readonly span: Span
  sum: number
  peak: number
  peakColumn: number
  lastBusyColumn: number
  lastBusyRate: number
}

/**
 * The ranges that had any load, with the bounds that they had then. The order `recent` begins with
 * those that are busiest in the last sample, and goes on with those that fell idle last. `latest` is
 * unknown if the keys are busy within other bounds now.
 */
export function hottestSpans({ columns, timesMs }: HeatGrid, order: HeatOrder, limit: number) {
  const measuredCount = columns.filter((cells) => cells !== null).length
  const lastColumn = columns.findLastIndex((cells) => cells !== null)
  const isBusy = (span: Span) => columns[lastColumn]!.some((cell) => cell.rate > 0 && overlaps(cell.span, span))
  return loadsOf(columns)
    .sort((a, b) =>
      order === 'peak' ? b.peak - a.peak : b.lastBusyColumn - a.lastBusyColumn || b.lastBusyRate - a.lastBusyRate,
    )
    .slice(0, limit)
    .map(({ span, sum, peak, peakColumn, lastBusyColumn, lastBusyRate }) => {
      const latest = lastBusyColumn === lastColumn ? lastBusyRate : isBusy(span) ? undefined : 0
      return { span, latest, mean: sum / measuredCount, peak, peakAtMs: timesMs[peakColumn] }
    })
}

function loadsOf(columns: HeatGrid['columns']): SpanLoad[] {
  const byStart = new Map<Span['start'], SpanLoad[]>()
  for (const [column, cells] of columns.entries()) {
    for (const { span, rate } of new Set(cells)) {
      if (rate === 0) continue
      const loads = byStart.get(span.start) ?? []
      let load = loads.find((one) => one.span.end === span.end)
      if (load === undefined) {
        load = { span, sum: 0, peak: 0, peakColumn: 0, lastBusyColumn: 0, lastBusyRate: 0 }
        byStart.set(span.start, [...loads, load])
      }
      load.sum += rate
      if (rate >= load.peak) [load.peak, load.peakColumn] = [rate, column]
      load.lastBusyColumn = column
      load.lastBusyRate = rate
    }
  }
  return [...byStart.values()].flat()
}
