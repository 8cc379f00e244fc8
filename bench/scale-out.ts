import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../tools/paths.ts'
import { etcdVersion } from './etcd/etcd-cluster.ts'
import { etcdSizesOf, FIRST_NODES, OPTIONS, type Plan, planOf } from './scale-out/cases.ts'
import { type CaseRecord, figuresOf, type Step } from './scale-out/figures.ts'
import { makeLogsDirectory, runInLab } from './scale-out/lab.ts'
import type { LabJobs, LinksJob } from './scale-out/lab-process.ts'
import { limitPerSec } from './scale-out/limit.ts'
import { publicationOf, publishedRecords } from './scale-out/publication.ts'
import { describePlan, formatStep, formatSummary, STEP_TITLES } from './scale-out/report.ts'
import { commit } from './support/commit.ts'
import { type Flags, readFlags } from './support/flags.ts'
import type { JobProcess } from './support/job-process.ts'

/**
 * Grows a cluster under load. Each node has a slow link of its own in the network lab, so a node
 * adds capacity although all share one machine. Needs root and iproute2.
 *
 * Each case leaves a record, and `--publish` writes records into the page of results and the chart.
 */
const PUBLISH = { publish: { help: 'write records into the page of results', default: false } }

const LAB_PROCESS = new URL('scale-out/lab-process.ts', import.meta.url)

if (process.argv.includes('--publish')) publish(readFlags('scale-out --publish RECORD…', PUBLISH).positionals)
else await runCases(readFlags('scale-out', { ...OPTIONS, ...PUBLISH }))

function publish(paths: string[]) {
  const records = [...publishedRecords(), ...paths.map((path) => JSON.parse(readFileSync(path, 'utf8')) as CaseRecord)]
  for (const [path, text] of Object.entries(publicationOf(records))) {
    writeFileSync(new URL(path, ROOT), text)
    console.log(`Wrote ${path}`)
  }
}

async function runCases(flags: Flags<typeof OPTIONS> & { data: string }) {
  const plans = flags.cases.map((name) => planOf(name, flags))
  const hasEtcd = plans.some((plan) => plan.etcdSeconds > 0) && etcdVersion() !== undefined
  const summaries = []
  for (const plan of plans) {
    const record = await runCase(hasEtcd ? plan : { ...plan, etcdSeconds: 0 }, flags.data)
    const { failed, etcdFailed } = figuresOf(record)
    if (failed + etcdFailed > 0) process.exitCode = 1
    summaries.push(formatSummary(record))
  }
  console.log(summaries.join('\n\n'))
}

async function runCase(plan: Plan, dataPath: string) {
  const logsPath = makeLogsDirectory(dataPath, plan.name)
  const recordPath = `${logsPath}.json`
  const record: CaseRecord = { commit: commit(), plan, steps: [], etcd: {} }
  const save = () => writeFileSync(recordPath, JSON.stringify(record))

  console.log(`${plan.name}: ${describePlan(plan)}`)
  const nodesAt = (step: Step) => (step.atSeconds > plan.beforeSeconds ? plan.nodes : FIRST_NODES)
  record.steps = await runSteps({ kind: 'cordillera', plan, nodes: plan.nodes, logsPath }, dataPath, nodesAt)
  // A failure of etcd should not cost the longer run.
  save()
  for (const nodes of etcdSizesOf(plan)) {
    console.log(`etcd with ${nodes} members`)
    const job = { kind: 'etcd', plan, nodes, logsPath: join(logsPath, `etcd-${nodes}`) } as const
    record.etcd[nodes] = await runSteps(job, dataPath, () => nodes)
    save()
  }
  console.log(`The record is ${recordPath}, and the logs are beside it.\n`)
  return record
}

/** Runs a job in a new lab. Prints its steps as they come, and returns them. */
async function runSteps(
  job: Omit<LinksJob, 'directory'> & { kind: keyof LabJobs },
  dataPath: string,
  nodesAt: (step: Step) => number,
) {
  const steps: Step[] = []
  const onStep = (step: Step) => {
    if (steps.push(step) === 1) console.log(STEP_TITLES)
    console.log(formatStep(step, limitPerSec(job.plan, nodesAt(step))))
  }
  await runInLab({ script: LAB_PROCESS, dataPath }, (lab: JobProcess<LabJobs>, directory) =>
    lab.do({ ...job, directory }, onStep),
  )
  return steps
}
