import { compiled } from '../tools/paths.js'
import { type CpuUser, waitUntilIdle } from './support/compare.js'
import { namesOf, readFlags } from './support/flags.js'
import { JobProcess } from './support/job-process.js'
import { clientLoad } from './support/loads.js'
import { makeRunDirectory } from './support/run-directory.js'
import type { YcsbJobs } from './ycsb/client-process.js'
import { type Row, report } from './ycsb/report.js'
import { SYSTEMS, type SystemName } from './ycsb/systems.js'
import { RECORDS_MIN, WORKLOADS } from './ycsb/workloads.js'

/** Runs the YCSB workloads and bank transfers on three replicas of each installed system. */
const NAMES = namesOf(WORKLOADS)
const IDLE_WAIT_MS_MAX = 2_000
/** The warm-up counts its calls after each step of this length. */
const WARM_UP_STEP_SECONDS = 2

const flags = readFlags('ycsb', {
  systems: { help: 'what to run, if it is installed', listOf: namesOf(SYSTEMS), default: namesOf(SYSTEMS).join() },
  only: { help: 'the workloads', listOf: NAMES, default: NAMES.join() },
  callers: { help: 'concurrent callers, besides the runs with one', default: 64, quick: 4 },
  rounds: { help: 'rounds that count', default: 3, quick: 1 },
  seconds: { help: 'length of each measurement', default: 1.5, quick: 0.5 },
  'warmup-calls': { help: 'calls of each workload before the first round', default: 20_000 },
  'warmup-limit': { help: 'most seconds to wait for those calls', default: 60, quick: 0.5 },
  records: { help: 'number of records', default: 100_000, quick: RECORDS_MIN },
  ranges: { help: "Cordillera's ranges for each table", default: 32 },
  pool: { help: 'connections to PostgreSQL', default: 32 },
})
const MINIMUMS = { callers: 1, rounds: 1, records: RECORDS_MIN, ranges: 1, pool: 1 }
for (const name of namesOf(MINIMUMS)) {
  const min = MINIMUMS[name]
  if (!Number.isInteger(flags[name]) || flags[name] < min) throw new Error(`--${name} takes whole numbers from ${min}`)
}

const directory = makeRunDirectory(flags.data)
const subjects: { name: string; client: JobProcess<YcsbJobs>; nodes: CpuUser[]; close(): Promise<unknown> }[] = []
try {
  for (const system of flags.systems) await prepare(system)
  if (subjects.length === 0) throw new Error('None of the --systems is installed.')
  await warmUp()
  const rows = await measureRounds()
  const names = subjects.map(({ name }) => name)
  console.log(`\n${report(names, rows, flags)}`)
} finally {
  for (const { client } of subjects) client.stop()
  await Promise.all(subjects.map((subject) => subject.close()))
}

async function prepare(system: SystemName) {
  const { version, start } = await SYSTEMS[system]()
  const name = version()
  if (name === undefined) return console.log(`${system} is not installed, so it is left out`)
  console.log(`writing ${flags.records} records to ${name}`)
  const { addresses, ...servers } = await start(directory, flags)
  const client = JobProcess.fork<YcsbJobs>(compiled('bench/ycsb/client-process.ts'))
  subjects.push({ name, client, ...servers })
  await client.do({ kind: 'open', system, addresses, flags })
  await client.do({ kind: 'load' })
  await waitUntilIdle(servers.nodes)
}

/** V8 optimizes a function after a number of calls, so a slow workload needs a longer warm-up. */
async function warmUp() {
  const { 'warmup-calls': callsMin, 'warmup-limit': secondsMax } = flags
  const step = { leadInSeconds: 0, seconds: Math.min(WARM_UP_STEP_SECONDS, secondsMax) }
  for (const operation of flags.only) {
    const load = clientLoad({ operation, inFlight: flags.callers })
    for (const subject of subjects) {
      let calls = 0
      for (let seconds = 0; calls < callsMin && seconds < secondsMax; seconds += step.seconds) {
        calls += (await load.run(subject, step)).perSec * step.seconds
      }
      console.log(`warm-up  ${operation}  ${subject.name}  ${calls.toFixed(0)} calls`)
    }
  }
}

/** A round covers all rows, so that a slow minute of the machine spoils only one turn of each. */
async function measureRounds() {
  const rows: Row[] = [...new Set([flags.callers, 1])].flatMap((inFlight) =>
    flags.only.map((operation) => ({ operation, inFlight, turns: subjects.map(() => []) })),
  )
  const nodes = subjects.flatMap((subject) => subject.nodes)
  const timing = { leadInSeconds: flags.seconds / 5, seconds: flags.seconds }
  for (let round = 1; round <= flags.rounds; round++) {
    for (const row of rows) {
      for (let turn = 0; turn < subjects.length; turn++) {
        const i = round % 2 === 1 ? turn : subjects.length - 1 - turn
        await waitUntilIdle(nodes, IDLE_WAIT_MS_MAX)
        row.turns[i]!.push(await clientLoad(row).run(subjects[i]!, timing))
      }
      const rates = row.turns.map((turns) => turns.at(-1)!.perSec.toFixed(0))
      console.log(`round ${round}  ${row.operation}-${row.inFlight}  ${rates.join('  ')}`)
    }
  }
  return rows
}
