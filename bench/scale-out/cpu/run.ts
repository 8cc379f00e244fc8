import { writeFileSync } from 'node:fs'
import { compiled } from '../../../tools/paths.js'
import { commit } from '../../support/commit.js'
import { makeRunDirectory } from '../../support/run-directory.js'
import { formatRows } from '../../support/summary.js'
import { makeLogsDirectory, runInLab } from '../lab.js'
import { percent } from '../report.js'
import { CPU_CASES } from './cases.js'
import { compileSlowClock, removeCpuLimits } from './dilation.js'
import { cpuFiguresOf } from './figures.js'

export const CPU_OPTIONS = {
  cases: { help: 'what to run', listOf: Object.keys(CPU_CASES), default: 'put' },
  speed: { help: 'the pace of all clocks', default: 0.25, quick: 0.5 },
  cores: { help: "each node's CPU quota, instead of that of the case", default: 0 },
  'in-flight': { help: 'requests in flight, instead of those of the case', default: 0 },
  before: { help: 'slowed seconds of load on three nodes', default: 30, quick: 1 },
  after: { help: 'slowed seconds that placement may take to rest', default: 140, quick: 4 },
  rounds: { help: 'rounds that the rates may take to stop rising', default: 8, quick: 1 },
  settings: { help: 'settings of the growing cluster, as JSON' },
}

const LAB_PROCESS = compiled('bench/scale-out/cpu/lab-process.ts')
/** A step shows only the number of ranges if there are more than this. */
const LISTED_RANGES_MAX = 12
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
]

/** Grows clusters whose nodes each have a CPU quota. Needs root and a C compiler. */
export async function runCpuCases(flags) {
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

function planOf(name, flags) {
  return {
    name,
    ...CPU_CASES[name],
    cores: flags.cores || CPU_CASES[name].cores,
    inFlight: flags['in-flight'] || CPU_CASES[name].inFlight,
    speed: flags.speed,
    beforeSeconds: flags.before,
    afterSeconds: flags.after,
    roundsMax: flags.rounds,
    settings: JSON.parse(flags.settings ?? '{}'),
    isInMemory: true,
  }
}

async function runCase(plan, dataPath, launcher) {
  const logsPath = makeLogsDirectory(dataPath, 'scale-out-cpu', plan.name)
  console.log(`${plan.name}: ${plan.inFlight} in flight, and ${plan.nodes} nodes with ${plan.cores} cores each`)
  console.log('            rate  client %  % of each quota, leader:replicas of each range, and the advice')
  const job = { kind: 'grow', plan, logsPath }
  const result = await runInLab({ script: LAB_PROCESS, launcher, job, dataPath }, printStep).finally(removeCpuLimits)
  const record = { commit: commit(), plan, ...result }
  writeFileSync(`${logsPath}.json`, JSON.stringify(record))
  for (const [code, count] of record.failures) console.log(`${count} requests failed with ${code}.`)
  console.log(`The record is ${logsPath}.json, and the logs are beside it.\n`)
  return record
}

function printStep({ name, perSec, clientBusy, quotasUsed, layout = [], remedy = '' }) {
  const cells = [
    name.padEnd(7),
    perSec.toFixed(0).padStart(7),
    `${percent(clientBusy)}`.padStart(8),
    quotasUsed.map((used) => `${percent(used)}`.padStart(3)).join(' '),
    layout.length > LISTED_RANGES_MAX ? `${layout.length} ranges` : layout.join(' '),
    remedy,
  ]
  console.log(cells.join('  ').trimEnd())
}
