import type { LoadFigures } from '../support/loads.ts'
import { NOT_STEADY, RISE_MAX } from '../support/rounds.ts'
import { median, summariseRatios } from '../support/summary.ts'
import { WORKLOADS, type WorkloadName } from './workloads.ts'

type Turn = Pick<LoadFigures, 'perSec' | 'p99Ms' | 'cpuMicros' | 'clientCpuMicros'>

export interface Row {
  operation: WorkloadName
  inFlight: number
  turns: Turn[][]
}

/** These workloads are also compared with another workload on the same system. */
const BASELINES: Partial<Record<WorkloadName, WorkloadName>> = {
  metering: 'metering-puts',
  'metering-across': 'metering-transaction',
}

/**
 * Returns Markdown. In each row, `turns[i]` has the figures of `names[i]` for every round, or none
 * if that system lacks the workload.
 */
export function report(names: string[], rows: Row[], flags: { rounds: number; seconds: number }) {
  const line = (cells: (string | number)[]) => `| ${cells.join(' | ')} |`
  const table = (cellOf: typeof rateOf) =>
    [
      line(['workload', 'callers', ...names]),
      line(Array(names.length + 2).fill('---')),
      ...rows.map(({ operation, inFlight, turns }) => {
        const cells = turns.map((own, system) => (own.length > 0 ? cellOf(own, system, turns) : ''))
        return line([WORKLOADS[operation], inFlight, ...cells])
      }),
    ].join('\n')
  const ratios = rows.flatMap((row) => ratiosOf(row, rows, names))
  const ratiosTitle = `The rate of ${names[0]} over another in the same round, as the median with its range:`
  return [
    `Calls per second, as the median of ${flags.rounds} rounds of ${flags.seconds} s, with their range:`,
    table(rateOf),
    'A rate is bold if its slowest round beat the fastest round of every other system.',
    'The p99 in ms, and in brackets the CPU time of servers and client in µs per call:',
    table(costOf),
    ...(ratios.length > 0 ? [ratiosTitle, ratios.join('\n')] : []),
    'The rates of each round against those of the first, as the geometric mean of all rows:',
    names
      .map((name, i) => `- ${name}: ${trendOf(rows.map(({ turns }) => turns[i]!).filter((own) => own.length > 0))}`)
      .join('\n'),
  ].join('\n\n')
}

function rateOf(turns: Turn[], system: number, turnsBySystem: Turn[][]) {
  const rates = turns.map(({ perSec }) => perSec)
  const [lowest, highest] = [Math.min(...rates), Math.max(...rates)]
  const others = turnsBySystem.filter((_, i) => i !== system).flat()
  const isWinner = rates.length > 1 && others.length > 0 && others.every(({ perSec }) => perSec < lowest)
  const rate = short(median(rates))
  return `${isWinner ? `**${rate}**` : rate} (${short(lowest)}–${short(highest)})`
}

/** Compares the first system with the others, and with its own baseline. */
function ratiosOf({ operation, inFlight, turns }: Row, rows: Row[], names: string[]) {
  const own = turns[0]!
  const rivals = names.map((name, i) => ({ name, theirs: turns[i]! })).slice(1)
  const baseline = rows.find((row) => row.operation === BASELINES[operation] && row.inFlight === inFlight)
  if (baseline !== undefined) rivals.push({ name: baseline.operation, theirs: baseline.turns[0]! })
  return rivals
    .filter(({ theirs }) => own.length > 0 && theirs.length > 0)
    .map(({ name, theirs }) => {
      const { ratio, ratioMin, ratioMax } = summariseRatios(own.map(({ perSec }, i) => perSec / theirs[i]!.perSec))
      return `- ${operation}-${inFlight} over ${name}: ${ratio.toFixed(2)} (${ratioMin.toFixed(2)} to ${ratioMax.toFixed(2)})`
    })
}

function costOf(turns: Turn[]) {
  const cpuMicros = median(turns.map((turn) => turn.cpuMicros + turn.clientCpuMicros))
  return `${short(median(turns.map(({ p99Ms }) => p99Ms)))} (${short(cpuMicros)})`
}

/** Single turns vary too much to show a warm-up, so this looks at all rows together. */
function trendOf(turnsByRow: Turn[][]) {
  const trend = turnsByRow[0]!.map((_, round) => {
    const product = turnsByRow.reduce((all, turns) => (all * turns[round]!.perSec) / turns[0]!.perSec, 1)
    return product ** (1 / turnsByRow.length)
  })
  if (trend.length === 1) return `${NOT_STEADY}, because one round shows no trend`
  const isRising = trend.at(-1)! > RISE_MAX * Math.max(...trend.slice(0, Math.ceil(trend.length / 2)))
  return `${trend.map((ratio) => ratio.toFixed(2)).join(', ')}${isRising ? `, ${NOT_STEADY}` : ''}`
}

function short(value: number) {
  return value.toLocaleString('en-US', { maximumSignificantDigits: value < 100 ? 2 : 3 })
}
