import type { Heat } from '@cordillera/api'
import { overlaps, type Span } from './spans.js'

export type HeatMeasure = 'all' | 'reads' | 'writes'

/** Keys and times, not rows and columns, because those differ from one answer to the next. */
export interface HeatZoom extends Span {
  readonly fromMs: number
  readonly toMs: number
}

export interface HeatGrid {
  readonly stepMs: number
  /** The end of each column. */
  readonly timesMs: readonly number[]
  readonly rows: readonly Span[]
  /** For each time, the rate of each row. Null if nothing was measured. */
  readonly columns: readonly (readonly number[] | null)[]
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
    return rows.map((row) => (measure === 'writes' ? 0 : reads[row]!) + (measure === 'reads' ? 0 : writes[row]!))
  })
  const peak = Math.max(0, ...columns.map((column) => Math.max(0, ...(column ?? []))))
  return {
    stepMs: heat.stepMs,
    timesMs: times.map((time) => heat.timesMs[time]!),
    rows: rows.map((row) => spans[row]!),
    columns,
    peak,
  }
}

export type HeatOrder = 'recent' | 'peak'

/**
 * The rows that had any load. The order `recent` begins with those that are busiest in the last
 * sample, and goes on with those that fell idle last.
 */
export function hottestRows({ rows, columns, timesMs }: HeatGrid, order: HeatOrder) {
  const measured = columns.filter((column) => column !== null)
  return rows
    .map((span, row) => {
      const rates = columns.map((column) => column?.[row] ?? 0)
      const peak = Math.max(0, ...rates)
      const mean = rates.reduce((sum, rate) => sum + rate, 0) / measured.length
      const lastBusyColumn = rates.findLastIndex((rate) => rate > 0)
      const [latest, lastBusyRate] = [measured.at(-1)?.[row], rates[lastBusyColumn] ?? 0]
      return { span, latest, mean, peak, peakAtMs: timesMs[rates.lastIndexOf(peak)], lastBusyColumn, lastBusyRate }
    })
    .filter(({ peak }) => peak > 0)
    .sort((a, b) =>
      order === 'peak' ? b.peak - a.peak : b.lastBusyColumn - a.lastBusyColumn || b.lastBusyRate - a.lastBusyRate,
    )
}
