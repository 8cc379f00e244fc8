import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { compiled, ROOT } from '../tools/paths.js'
import { etcdVersion } from './etcd/etcd-cluster.js'
import { CASES, FIRST_NODES, planOf } from './scale-out/cases.js'
import { CPU_OPTIONS, runCpuCases } from './scale-out/cpu/run.js'
import { figuresOf } from './scale-out/figures.js'
import { makeLogsDirectory, runInLab } from './scale-out/lab.js'
import { limitPerSec } from './scale-out/limit.js'
import { publicationOf, publishedRecords } from './scale-out/publication.js'
import { describePlan, formatStep, formatSummary, STEP_TITLES } from './scale-out/report.js'
import { commit } from './support/commit.js'
import { readFlags } from './support/flags.js'

/**
 * Grows a cluster under load. Each node has a slow link of its own in the network lab, so a node
 * adds capacity although all share one machine. With `--cpu`, each has a CPU quota instead. Needs
 * root and iproute2.
 *
 * Each case leaves a record, and `--publish` writes records into the page of results and the chart.
 */
const OPTIONS = {
  cases: { help: 'what to run', listOf: Object.keys(CASES), default: 'put' },
  before: { help: 'seconds of load on three nodes', default: 120, quick: 4 },
  after: { help: 'seconds of load after the others start', default: 180, quick: 8 },
  etcd: { help: 'seconds of load on each size of etcd; 0 skips it', default: 60, quick: 2 },
  step: { help: 'seconds between two samples', default: 10, quick: 2 },
  mbit: { help: "Mbit/s of each node's link, each way", default: 8 },
  mtu: { help: 'bytes in a packet; small ones cost CPU time', default: 9_000 },
  'queue-ms': { help: 'how long a full link holds packets', default: 250 },
  'value-bytes': { help: 'instead of 16 KiB', default: 0 },
  'in-flight': { help: 'instead of 8 requests per node of the grown cluster', default: 0 },
  'data-mib': { help: 'data that is written before the links are limited', default: 4, quick: 1 },
}
const PUBLISH = { publish: { help: 'write records into the page of results', default: false } }
const CPU = { cpu: { help: 'limit CPU time instead of links; add --help for its options', default: false } }

const LAB_PROCESS = compiled('bench/scale-out/lab-process.ts')

if (process.argv.includes('--publish')) publish(readFlags('scale-out --publish RECORD…', PUBLISH).positionals)
else {
  const isCpu = process.argv.includes('--cpu')
  const flags = readFlags('scale-out', isCpu ? { ...CPU, ...CPU_OPTIONS } : { ...OPTIONS, ...CPU, ...PUBLISH })
  if (process.getuid() !== 0) throw new Error('The lab needs namespaces. Run this as root.')
  await (isCpu ? runCpuCases : runCases)(flags)
}

function publish(paths) {
  const records = [...publishedRecords(), ...paths.map((path) => JSON.parse(readFileSync(path, 'utf8')))]
  for (const [path, text] of Object.entries(publicationOf(records))) {
    writeFileSync(new URL(path, ROOT), text)
    console.log(`Wrote ${path}`)
  }
}

async function runCases(flags) {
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

async function runCase(plan, dataPath) {
  const logsPath = makeLogsDirectory(dataPath, 'scale-out', plan.name)
  const recordPath = `${logsPath}.json`
  const record = { commit: commit(), plan, steps: [], etcd: {} }
  const save = () => writeFileSync(recordPath, JSON.stringify(record))

  console.log(`${plan.name}: ${describePlan(plan)}`)
  const nodesAt = (step) => (step.atSeconds > plan.beforeSeconds ? plan.nodes : FIRST_NODES)
  record.steps = await runSteps({ kind: 'cordillera', plan, nodes: plan.nodes, logsPath }, dataPath, nodesAt)
  // A failure of etcd should not cost the longer run.
  save()
  for (const nodes of plan.etcdSeconds > 0 ? [FIRST_NODES, plan.nodes] : []) {
    console.log(`etcd with ${nodes} members`)
    const job = { kind: 'etcd', plan, nodes, logsPath: join(logsPath, `etcd-${nodes}`) }
    record.etcd[nodes] = await runSteps(job, dataPath, () => nodes)
    save()
  }
  console.log(`The record is ${recordPath}, and the logs are beside it.\n`)
  return record
}

/** Runs a job in a new lab. Prints its steps as they come, and returns them. */
async function runSteps(job, dataPath, nodesAt) {
  const steps = []
  await runInLab({ script: LAB_PROCESS, job, dataPath }, (step) => {
    if (steps.push(step) === 1) console.log(STEP_TITLES)
    console.log(formatStep(step, limitPerSec(job.plan, nodesAt(step))))
  })
  return steps
}
