import { formatRows } from '../support/summary.ts'
import { FIRST_NODES, type Plan } from './cases.ts'
import { type CaseRecord, failuresIn, figuresOf, type Phase, type Step, verdictOf } from './figures.ts'

export const percent = (fraction: number) => Math.round(100 * fraction)
export const formatRate = (perSec: number) => Math.round(perSec).toLocaleString('en-US')
const formatBytes = (bytes: number) => (bytes % 1_024 === 0 ? `${bytes / 1_024} KiB` : `${bytes} bytes`)

export function describePlan({ operation, valueBytes, keys, inFlight, nodes, linksMbit, settings }: Plan) {
  return [
    `${operation}s of ${formatBytes(valueBytes)}`,
    `${keys} keys`,
    `${inFlight} in flight`,
    `${FIRST_NODES} to ${nodes} nodes`,
    `links of ${linksMbit[0]} Mbit/s`,
    ...Object.entries(settings).map(([name, value]) => `${name}=${value}`),
  ].join(', ')
}

export const STEP_TITLES =
  '    s  per s  limit %  failed  p99 ms  cores  waited % | links in % | links out % | ranges, moving | leaders | replicas'

/** The lists have an entry for each host. */
export function formatStep(step: Step, limit: number) {
  const list = (values: number[]) => values.map((value) => `${value}`.padStart(3)).join('')
  const figures = [
    `${step.atSeconds}`.padStart(5),
    step.perSec.toFixed(0).padStart(7),
    `${percent(step.perSec / limit)}`.padStart(9),
    `${failuresIn([step])}`.padStart(8),
    `${step.p99Ms}`.padStart(8),
    step.cores.toFixed(2).padStart(7),
    `${percent(step.waited)}`.padStart(10),
  ].join('')
  const links = [step.into, step.out].map((fractions) =>
    list(fractions.map((fraction) => Math.min(99, percent(fraction)))),
  )
  const { placement } = step
  const counts = placement ? [[placement.ranges, placement.moving], placement.leaders, placement.replicas] : []
  const failures = Object.entries(step.failures).map(([code, count]) => ` ${count} × ${code}`)
  return [figures, ...links, ...counts.map(list), ...failures].join(' |')
}

export function formatSummary(record: CaseRecord) {
  const { name, nodes, stepSeconds } = record.plan
  const figures = figuresOf(record)
  const { before, after, secondsToNearLimit } = figures
  const rowOf = (title: string, phase: Phase, limit: number) => ({
    ...phase,
    title,
    limit,
    ofLimit: percent(phase.perSec / limit),
    fullestLink: percent(phase.fullestLink),
    waited: percent(phase.waited),
    verdict: verdictOf([phase]),
  })
  const rows = [
    rowOf(`cordillera, ${FIRST_NODES} nodes`, before, before.limit),
    rowOf(`cordillera, ${nodes} nodes`, after, after.limit),
    figures.etcdBefore && rowOf(`etcd, ${FIRST_NODES} members`, figures.etcdBefore, before.limit),
    figures.etcdAfter && rowOf(`etcd, ${nodes} members`, figures.etcdAfter, after.limit),
  ].filter((row) => row !== undefined)
  const columns = [
    [name, 'title'],
    ['per second', 'perSec', 1],
    ['limit', 'limit', 1],
    ['% of it', 'ofLimit', 0],
    ['fullest link %', 'fullestLink', 0],
    ['cores', 'cores', 2],
    ['waited %', 'waited', 0],
    ['verdict', 'verdict'],
  ] as const
  const reached = secondsToNearLimit === undefined ? 'never reached' : `reached after ${secondsToNearLimit} s`
  return [
    formatRows(rows, columns),
    `The grown cluster served ${(after.perSec / before.limit).toFixed(2)} times the limit of ${FIRST_NODES} nodes.`,
    `Its slowest ${stepSeconds} s had ${formatRate(figures.lowestPerSec)} a second. 80 % of its limit: ${reached}.`,
    `Failed requests: ${figures.failed}${figures.etcdBefore ? `, and ${figures.etcdFailed} of etcd` : ''}.`,
  ].join('\n')
}
