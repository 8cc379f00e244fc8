import { writeFileSync } from 'node:fs'
import { commit } from '../../support/commit.ts'
import { type Flags, namesOf } from '../../support/flags.ts'
import type { JobProcess } from '../../support/job-process.ts'
import { makeRunDirectory } from '../../support/run-directory.ts'
import { formatRows } from '../../support/summary.ts'
import { makeLogsDirectory, runInLab } from '../lab.ts'
import { percent } from '../report.ts'
import { compileSlowClock, removeCpuLimits } from './dilation.ts'
import { cpuFiguresOf } from './figures.ts'
import type { CpuJobs, CpuPlan, CpuStep } from './lab-process.ts'

/** The puts in flight in each case. */
const CPU_CASES = { put: 2_048, 'put-256': 256, 'put-64': 64 }
const SMALL_PUTS = { operation: 'put', keys: 'uniform', keyCount: 20_000, valueBytes: 100 } as const

export const CPU_OPTIONS = {
  cases: { help: 'what to run', listOf: namesOf(CPU_CASES), default: 'put' },
  speed: { help: 'the pace of all clocks', default: 0.25, quick: 0.5 },
  cores: { help: "each node's CPU quota", default: 0.15 },
  before: { help: 'slowed seconds of load on three nodes', default: 30, quick: 1 },
  after: { help: 'slowed seconds that placement may take to rest', default: 140, quick: 4 },
  rounds: { help: 'rounds that the rates may take to stop rising', default: 8, quick: 1 },
}

const LAB_PROCESS = new URL('lab-process.ts', import.meta.url)
const COLUMNS = [
  ['', 'name'],
  ['ranges', 'ranges', 0],
  ['gain', 'gain', 2],
  ["control's gain", 'controlGain', 2],
  ['of the control', 'ofControl', 2],
  ['control scaled', 'controlScaling', 2],
  ['clients busy', 'clientBusy', 2],
  ['failed', 'failed', 0],
  ['verdict', 'verdict'],
] as const

type CpuFlags = Flags<typeof CPU_OPTIONS> & { data: string }

/** Grows clusters whose nodes each have a CPU quota. Needs root and a C compiler. */
export async function runCpuCases(flags: CpuFlags) {
  if (!(flags.speed > 0 && flags.before > 0 && flags.rounds > 0)) {
    throw new Error('--speed, --before and --rounds must be positive.')
  }
  const launcher = compileSlowClock(makeRunDirectory(flags.data), flags.speed)
  const rows = []
  for (const name of flags.cases) {
    const record = await runCase(planOf(name, flags), flags.data, launcher)
    const failed = record.failures.reduce((sum, [, count]) => sum + count, 0)
    if (failed > 0) process.exitCode = 1
    rows.push({ name, ranges: record.layout.length - 1, failed, ...cpuFiguresOf(record) })
  }
  console.log(formatRows(rows, COLUMNS))
}

function planOf(name: keyof typeof CPU_CASES, flags: CpuFlags) {
  return {
    name,
    ...SMALL_PUTS,
    nodes: 6,
    cores: flags.cores,
    inFlight: CPU_CASES[name],
    speed: flags.speed,
    beforeSeconds: flags.before,
    afterSeconds: flags.after,
    roundsMax: flags.rounds,
  }
}

async function runCase(plan: CpuPlan, dataPath: string, launcher: string[]) {
  const logsPath = makeLogsDirectory(dataPath, 'scale-out-cpu', plan.name)
  console.log(`${plan.name}: ${plan.inFlight} in flight, and ${plan.nodes} nodes with ${plan.cores} cores each`)
  console.log('            rate  client %  % of each quota, leader:replicas of each range, and the advice')
  const job = { kind: 'grow', plan, logsPath, isInMemory: true } as const
  const result = await runInLab({ script: LAB_PROCESS, launcher, dataPath }, (lab: JobProcess<CpuJobs>, directory) =>
    lab.do({ ...job, directory }, printStep),
  ).finally(removeCpuLimits)
  const record = { commit: commit(), plan, ...result }
  writeFileSync(`${logsPath}.json`, JSON.stringify(record))
  for (const [code, count] of record.failures) console.log(`${count} requests failed with ${code}.`)
  console.log(`The record is ${logsPath}.json, and the logs are beside it.\n`)
  return record
}

function printStep({ name, perSec, clientBusy, quotasUsed, layout = [], remedy = '' }: CpuStep) {
  const cells = [
    name.padEnd(7),
    perSec.toFixed(0).padStart(7),
    `${percent(clientBusy)}`.padStart(8),
    quotasUsed.map((used) => `${percent(used)}`.padStart(3)).join(' '),
    layout.join(' '),
    remedy,
  ]
  console.log(cells.join('  ').trimEnd())
}
