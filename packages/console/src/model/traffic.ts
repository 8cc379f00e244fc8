import type { OperatorInfo, Traffic } from '@cordillera/api'

/** Adds an empty sample where some are missing. A line across an outage would be invented. */
export function withGaps({ samples, stepMs }: Traffic): (Partial<Traffic['samples'][number]> & { timeMs: number })[] {
  return samples.flatMap((sample, i) => {
    const timeMs = sample.timeMs + stepMs
    return (samples[i + 1]?.timeMs ?? timeMs) > timeMs ? [sample, { timeMs }] : [sample]
  })
}

/** From the rarest kind to the most frequent. Where marks crowd, the earlier kind stays. */
export const MARKS = [
  { kind: 'split', symbol: '▼', label: 'Split' },
  { kind: 'merge', symbol: '▲', label: 'Merge' },
  { kind: 'change-replicas', symbol: '■', label: 'Replica moved' },
  { kind: 'transfer-leader', symbol: '●', label: 'Leader moved' },
] as const satisfies readonly { kind: OperatorInfo['kind']; symbol: string; label: string }[]

export interface ChartMarker {
  readonly timeMs: number
  readonly symbol: string
}

/** Marks the start of each change that is running or done. */
export function marksOf(operators: readonly Pick<OperatorInfo, 'kind' | 'state' | 'startedAt'>[]): ChartMarker[] {
  return operators.flatMap(({ kind, state, startedAt }) => {
    const mark = MARKS.find((one) => one.kind === kind)
    return mark && (state === 'running' || state === 'done')
      ? { timeMs: Date.parse(startedAt), symbol: mark.symbol }
      : []
  })
}

/** Leaves out each mark that is within `gapMs` of a rarer or an earlier one, so that none overlap. */
export function thinMarks(marks: readonly ChartMarker[], gapMs: number): ChartMarker[] {
  const rank = ({ symbol }: ChartMarker): number => MARKS.findIndex((mark) => mark.symbol === symbol)
  const kept: ChartMarker[] = []
  for (const mark of marks.toSorted((a, b) => rank(a) - rank(b) || a.timeMs - b.timeMs))
    if (kept.every(({ timeMs }) => Math.abs(timeMs - mark.timeMs) >= gapMs)) kept.push(mark)
  return kept
}
