import type { MetricHistory } from '@cordillera/api'

export type SeriesValues = readonly (number | null)[]

/** As long as a node keeps its samples. */
const KEPT_MS = 6 * 3_600_000

/**
 * Fetches the samples that `known` lacks, and appends them. It asks for the last known one again.
 * If that is gone, the node has restarted, and its answer is all that it has.
 */
export async function updateHistory(
  known: MetricHistory,
  get: (params: { sinceMs: number }) => Promise<MetricHistory>,
): Promise<MetricHistory> {
  const lastMs = known.timesMs.at(-1)
  const recent = await get({ sinceMs: lastMs === undefined ? 0 : lastMs - 1 })
  if (lastMs === undefined || recent.timesMs[0] !== lastMs) return recent
  const first = known.timesMs.findIndex((ms) => ms > recent.timesMs.at(-1)! - KEPT_MS)
  const timesMs = known.timesMs.slice(first, -1)
  return {
    timesMs: [...timesMs, ...recent.timesMs],
    series: recent.series.map(({ name, values }) => {
      const before = known.series.find((one) => one.name === name)?.values
      return { name, values: [...timesMs.map((_, i) => before?.[first + i] ?? null), ...values] }
    }),
  }
}

/** Adds up all series of a metric, whatever their labels. */
export function sumOf({ timesMs, series }: MetricHistory, metric: string): SeriesValues {
  const parts = series.filter(({ name }) => name.split('{')[0] === metric)
  return timesMs.map((_, i) =>
    parts.reduce<number | null>((sum, { values }) => (values[i] == null ? sum : (sum ?? 0) + values[i]), null),
  )
}

/** The growth of a counter per second. It is unknown at the first sample, and across a restart. */
export function rateOf(history: MetricHistory, counter: string): SeriesValues {
  const totals = sumOf(history, counter)
  return totals.map((now, i) => {
    const before = totals[i - 1]
    if (now === null || before == null || now < before) return null
    return (1_000 * (now - before)) / (history.timesMs[i]! - history.timesMs[i - 1]!)
  })
}

/** The mean of a histogram of seconds within each interval, in milliseconds. */
export function meanMsOf(history: MetricHistory, histogram: string): SeriesValues {
  const [sums, counts] = [rateOf(history, `${histogram}_sum`), rateOf(history, `${histogram}_count`)]
  return sums.map((sum, i) => (sum === null || !counts[i] ? null : (1_000 * sum) / counts[i]))
}
