import { type Build, otherBuilds, THIS_BUILD } from './support/checkouts.ts'
import { type CpuUser, waitUntilIdle } from './support/compare.ts'
import { namesOf, readFlags } from './support/flags.ts'
import { JobProcess } from './support/job-process.ts'
import { clientLoad } from './support/loads.ts'
import { makeRunDirectory } from './support/run-directory.ts'
import type { YcsbJobs } from './ycsb/client-process.ts'
import { METERING } from './ycsb/metering.ts'
import { type Row, report } from './ycsb/report.ts'
import { SYSTEMS, type SystemName } from './ycsb/systems.ts'
import { needsRecords, RECORDS_MIN, WORKLOADS, type WorkloadName } from './ycsb/workloads.ts'

/** Runs the YCSB workloads, bank transfers and metering on each chosen system that is installed. */
const NAMES = namesOf(WORKLOADS)
const IDLE_WAIT_MS_MAX = 2_000
/** The warm-up counts its calls after each step of this length. */
const WARM_UP_STEP_SECONDS = 2

/** Metering has few workloads to warm a system up, so each of them must run longer. */
const DEFAULTS = process.argv.includes('--metering')
  ? { systems: namesOf(SYSTEMS), only: namesOf(METERING), warmUpCalls: 300_000, warmUpSeconds: 8 }
  : { systems: ['cordillera', 'postgres'], only: NAMES, warmUpCalls: 20_000, warmUpSeconds: 60 }

const flags = readFlags('ycsb [BUILT_CHECKOUT…]', {
  metering: { help: 'default to all systems and only metering, without the runs with one caller', default: false },
  systems: { help: 'what to run, if it is installed', listOf: namesOf(SYSTEMS), default: DEFAULTS.systems.join() },
  only: { help: 'the workloads', listOf: NAMES, default: DEFAULTS.only.join() },
  callers: { help: 'concurrent callers, besides the runs with one', default: 64, quick: 4 },
  rounds: { help: 'rounds that count', default: 3, quick: 1 },
  seconds: { help: 'length of each measurement', default: 1.5, quick: 0.5 },
  'warmup-calls': { help: 'calls of each workload before the first round', default: DEFAULTS.warmUpCalls },
  'warmup-limit': { help: 'most seconds to wait for those calls', default: DEFAULTS.warmUpSeconds, quick: 0.5 },
  records: { help: 'number of records', default: 100_000, quick: RECORDS_MIN },
  ranges: { help: "the cluster's ranges for each table", default: 32 },
  pool: { help: 'connections to PostgreSQL', default: 32 },
})
const MINIMUMS = { callers: 1, rounds: 1, records: RECORDS_MIN, ranges: 1, pool: 1 }
for (const name of namesOf(MINIMUMS)) {
  const min = MINIMUMS[name]
  if (!Number.isInteger(flags[name]) || flags[name] < min) throw new Error(`--${name} takes whole numbers from ${min}`)
}

interface Subject {
  name: string
  replicas: number
  operations: WorkloadName[]
  client: JobProcess<YcsbJobs>
  nodes: CpuUser[]
  close(): Promise<unknown>
}

const builds = [THIS_BUILD, ...otherBuilds(flags.positionals)]
const directory = makeRunDirectory(flags.data)
const subjects: Subject[] = []
try {
  for (const system of flags.systems) {
    const { usesBuild } = await SYSTEMS[system]()
    for (const build of usesBuild ? builds : [THIS_BUILD]) await prepare(system, build)
  }
  if (subjects.length === 0) throw new Error('None of the --systems is installed.')
  await warmUp()
  const rows = await measureRounds()
  for (const replicas of new Set(subjects.map((subject) => subject.replicas))) printReport(rows, replicas)
} finally {
  await Promise.all(subjects.map(({ client }) => client.finish()))
  await Promise.all(subjects.map((subject) => subject.close()))
}

async function prepare(system: SystemName, build: Build) {
  const { replicas, version, start } = await SYSTEMS[system]()
  const name = build === THIS_BUILD ? version() : `${version()}, build ${build.name}`
  if (name === undefined) return console.log(`${system} is not installed, so it is left out`)
  console.log(`starting ${name}`)
  const { addresses, ...servers } = await start(directory, { ...flags, build })
  const client = JobProcess.fork<YcsbJobs>(new URL('ycsb/client-process.ts', import.meta.url), build.runtimeFlags)
  const subject: Subject = { name, replicas, operations: [], client, ...servers }
  subjects.push(subject)
  subject.operations = await client.do({ kind: 'open', system, addresses, flags: { ...flags, build } })
  if (subject.operations.length === 0) throw new Error(`${name} has none of these workloads. Remove it from --systems.`)
  if (needsRecords(flags.only)) {
    console.log(`writing ${flags.records} records to ${name}`)
    await client.do({ kind: 'load' })
  }
  await waitUntilIdle([client, ...servers.nodes])
}

/** V8 optimizes a function after a number of calls, so a slow workload needs a longer warm-up. */
async function warmUp() {
  const { 'warmup-calls': callsMin, 'warmup-limit': secondsMax } = flags
  const step = { leadInSeconds: 0, seconds: Math.min(WARM_UP_STEP_SECONDS, secondsMax) }
  for (const operation of flags.only) {
    const load = clientLoad({ operation, inFlight: flags.callers })
    for (const subject of subjects.filter(({ operations }) => operations.includes(operation))) {
      let calls = 0
      for (let seconds = 0; calls < callsMin && seconds < secondsMax; seconds += step.seconds) {
        calls += (await load.run(subject, step)).perSec * step.seconds
      }
      console.log(`warm-up  ${operation}  ${subject.name}  ${calls.toFixed(0)} calls`)
    }
  }
}

/**
 * A round covers all rows, so that a slow minute of the machine spoils only one turn of each. Every
 * second round goes backwards.
 */
async function measureRounds() {
  const callers = flags.metering ? [flags.callers] : [...new Set([flags.callers, 1])]
  const rows: Row[] = callers.flatMap((inFlight) =>
    flags.only.map((operation) => ({ operation, inFlight, turns: subjects.map(() => []) })),
  )
  // An embedded database flushes and compacts in its client's process.
  const processes = subjects.flatMap(({ client, nodes }) => [client, ...nodes])
  const timing = { leadInSeconds: flags.seconds / 5, seconds: flags.seconds }
  for (let round = 1; round <= flags.rounds; round++) {
    const inOrder = <Item>(items: Item[]) => (round % 2 === 1 ? items : [...items].reverse())
    for (const row of inOrder(rows)) {
      for (const [i, subject] of inOrder([...subjects.entries()])) {
        if (!subject.operations.includes(row.operation)) continue
        await waitUntilIdle(processes, IDLE_WAIT_MS_MAX)
        row.turns[i]!.push(await clientLoad(row).run(subject, timing))
      }
      const rates = row.turns.map((turns) => turns.at(-1)?.perSec.toFixed(0) ?? '-')
      console.log(`round ${round}  ${row.operation}-${row.inFlight}  ${rates.join('  ')}`)
    }
  }
  return rows
}

function printReport(rows: Row[], replicas: number) {
  const isCompared = (_: unknown, i: number) => subjects[i]!.replicas === replicas
  const names = subjects.filter(isCompared).map(({ name }) => name)
  const compared = rows.map((row) => ({ ...row, turns: row.turns.filter(isCompared) }))
  console.log(`\n${report(names, compared, flags)}`)
}
