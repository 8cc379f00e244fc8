import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { etcdVersion } from './etcd/etcd-cluster.mjs'
import { CASES, FIRST_NODES, planOf } from './scale-out/cases.mjs'
import { figuresOf } from './scale-out/figures.mjs'
import { limitPerSec } from './scale-out/limit.mjs'
import { publicationOf, publishedRecords, ROOT } from './scale-out/publication.mjs'
import { describePlan, formatStep, formatSummary, STEP_TITLES } from './scale-out/report.mjs'
import { commit } from './support/commit.mjs'
import { readFlags } from './support/flags.mjs'
import { JobProcess } from './support/job-process.mjs'
import { makeRunDirectory } from './support/run-directory.mjs'

/**
 * Grows a cluster under load. Each node has a slow link of its own in the network lab, so a node
 * adds capacity although all share one machine. Needs root and iproute2.
 *
 * Each case leaves a record, and `--publish` writes records into the documents.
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
  'value-bytes': { help: 'instead of 16 KiB, or 2 KiB for get-small', default: 0 },
  'in-flight': { help: 'instead of 8 requests per node of the grown cluster', default: 0 },
  'data-mib': { help: 'data that is written before the links are limited', default: 4, quick: 1 },
  'in-memory': { help: 'keep the data off the disk', default: false },
  settings: { help: 'settings of the cluster, as JSON' },
}
const PUBLISH = { publish: { help: 'write records into the documents, and draw the chart', default: false } }

const LAB_PROCESS = fileURLToPath(new URL('scale-out/lab-process.mjs', import.meta.url))
const NAMESPACES = ['--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc']

if (process.argv.includes('--publish')) publish(readFlags('scale-out --publish RECORD…', PUBLISH).positionals)
else await runCases(readFlags('scale-out', { ...OPTIONS, ...PUBLISH }))

function publish(paths) {
  const records = [...publishedRecords(), ...paths.map((path) => JSON.parse(readFileSync(path, 'utf8')))]
  for (const [path, text] of Object.entries(publicationOf(records))) {
    writeFileSync(new URL(path, ROOT), text)
    console.log(`Wrote ${path}`)
  }
}

async function runCases(flags) {
  if (process.getuid() !== 0) throw new Error('The network lab needs namespaces. Run this as root.')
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
  const startedAt = new Date().toISOString().slice(0, 19).replaceAll(':', '')
  const logsPath = resolve(dataPath, 'scale-out', `${startedAt}-${plan.name}`)
  const recordPath = `${logsPath}.json`
  const record = { commit: commit(), plan, steps: [], etcd: {} }
  const save = () => writeFileSync(recordPath, JSON.stringify(record))
  mkdirSync(logsPath, { recursive: true })

  console.log(`${plan.name}: ${describePlan(plan)}`)
  const nodesAt = (step) => (step.atSeconds > plan.beforeSeconds ? plan.nodes : FIRST_NODES)
  record.steps = await runInLab({ kind: 'cordillera', plan, nodes: plan.nodes, logsPath }, dataPath, nodesAt)
  // A failure of etcd should not cost the longer run.
  save()
  for (const nodes of plan.etcdSeconds > 0 ? [FIRST_NODES, plan.nodes] : []) {
    console.log(`etcd with ${nodes} members`)
    const job = { kind: 'etcd', plan, nodes, logsPath: join(logsPath, `etcd-${nodes}`) }
    record.etcd[nodes] = await runInLab(job, dataPath, () => nodes)
    save()
  }
  console.log(`The record is ${recordPath}, and the logs are beside it.\n`)
  return record
}

/** Runs a job in a new lab. Prints its steps as they come, and returns them. */
async function runInLab(job, dataPath, nodesAt) {
  const directory = makeRunDirectory(dataPath)
  const lab = new JobProcess('unshare', [...NAMESPACES, process.execPath, LAB_PROCESS])
  const steps = []
  try {
    await lab.do({ ...job, directory }, (step) => {
      if (steps.push(step) === 1) console.log(STEP_TITLES)
      console.log(formatStep(step, limitPerSec(job.plan, nodesAt(step))))
    })
  } finally {
    await lab.finish()
    rmSync(directory, { recursive: true })
  }
  return steps
}
