import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { LocalCluster } from '../tools/local-cluster.js'
import { compiled } from '../tools/paths.js'
import { waitUntilIdle } from './support/compare.js'
import { readFlags } from './support/flags.js'
import { JobProcess } from './support/job-process.js'
import { KEY_KINDS } from './support/keys.js'
import { ROUND_OPTIONS, steadyMedians } from './support/rounds.js'
import { makeRunDirectory } from './support/run-directory.js'
import { anonymousMiB } from './support/usage.js'

/**
 * Loads, scans and backs up a cluster, and restores the backup into a new one. Each of these runs
 * in a new process, and another process measures the gets and puts beside it. The rate limiter
 * allows a quarter of the full rate.
 */
const flags = readFlags('backup', {
  millions: { help: 'size, in millions of entries', default: 5, quick: 0.02 },
  seconds: { help: 'length of each measurement of gets or puts', default: 10, quick: 0.3 },
  after: { help: 'seconds of puts after a backup', default: 60, quick: 0.3 },
  values: { help: 'hex compresses to half', oneOf: ['random', 'hex'], default: 'random' },
  ...ROUND_OPTIONS,
})
const { seconds, after, values } = flags
const entries = Math.round(flags.millions * 1e6)
/** The keys of the largest power of ten that is at most half of the data share this prefix. */
const partDigits = Math.floor(Math.log10(entries / 2))
const prefix = KEY_KINDS.user(0).slice(0, -partDigits)
const SAMPLE_MS = 100
const SETTLE_MS_MAX = flags.quick ? 1_000 : 120_000

function note(name, value) {
  console.log(`${name.padEnd(44)}${Number(value.toPrecision(3))}`)
}

async function withClient(cluster, use) {
  const client = JobProcess.fork(compiled('bench/backup/client.ts'))
  try {
    const addresses = cluster.nodes.map((node) => node.peerAddress)
    await client.do({ kind: 'open', addresses, entries, values })
    return await use(client)
  } finally {
    client.stop()
  }
}

/** Runs a job in a new process. Adds its rate, and the most memory that the process had. */
function measure(cluster, job) {
  return withClient(cluster, async (client) => {
    let memoryMiB = 0
    const timer = setInterval(() => {
      memoryMiB = Math.max(memoryMiB, anonymousMiB(client.pid))
    }, SAMPLE_MS)
    const startedMs = performance.now()
    const result = await client.do(job).finally(() => clearInterval(timer))
    const elapsedSec = (performance.now() - startedMs) / 1_000
    return { ...result, memoryMiB, perSec: entries / elapsedSec, bytesPerSec: result?.bytes / elapsedSec }
  })
}

/** Measures a baseline, after a warm-up and after the compactions that earlier jobs have left. */
async function atRest(cluster, client, job) {
  // The gets of a measurement are too few to warm their code up.
  const kind = job.kind === 'gets' ? 'getsInFlight' : job.kind
  const warmUp = await steadyMedians(async () => ({ perSec: await client.do({ kind, seconds: seconds / 5 }) }), flags)
  if (warmUp.note !== undefined) console.log(`${warmUp.note}: the warm-up for the next figure`)
  await waitUntilIdle(cluster.nodes, SETTLE_MS_MAX)
  return client.do(job)
}

/** Runs `job` on `other` while another process repeats a backup or a restore. */
function beside(cluster, copy, other, job) {
  return withClient(cluster, async (client) => {
    await client.do({ kind: 'begin', ...copy })
    return other.do(job).finally(() => client.do({ kind: 'end' }))
  })
}

async function measureBackups(cluster, directory) {
  const [location, scratch] = [join(directory, 'backups'), join(directory, 'scratch')]
  note('load, entries/s', (await measure(cluster, { kind: 'load', from: 0, to: entries })).perSec)
  // The scan is the backup's baseline, so it must not pay for cold caches or the load's compactions.
  await measure(cluster, { kind: 'scan' })
  await waitUntilIdle(cluster.nodes, SETTLE_MS_MAX)
  note('scan, entries/s', (await measure(cluster, { kind: 'scan' })).perSec)
  const first = await measure(cluster, { kind: 'backup', location })
  note('backup, entries/s', first.perSec)
  note('backup, MiB of memory', first.memoryMiB)
  note(
    `  for ${10 ** partDigits} entries`,
    (await measure(cluster, { kind: 'backup', location: scratch, prefix })).memoryMiB,
  )
  const from = Math.floor(entries / 3)
  await measure(cluster, { kind: 'load', from, to: from + Math.floor(entries / 100) })
  const second = await measure(cluster, { kind: 'backup', location })
  note('backup after 1 % changed, % of the bytes', (100 * second.writtenBytes) / first.writtenBytes)
  await withClient(cluster, async (other) => {
    const [gets, puts] = ['gets', 'puts'].map((kind) => ({ kind, seconds }))
    const copy = { what: 'backup', location: scratch }
    note('p99 of gets at rest, ms', await atRest(cluster, other, gets))
    note(
      '  beside a rate-limited backup',
      await beside(cluster, { ...copy, bytesPerSecMax: first.bytesPerSec / 4 }, other, gets),
    )
    note('  beside a backup', await beside(cluster, copy, other, gets))
    note('puts/s at rest', await atRest(cluster, other, puts))
    note('  beside a backup', await beside(cluster, copy, other, puts))
    note('  after a backup', await other.do({ kind: 'puts', seconds: after }))
  })
  return { location, bytes: first.bytes }
}

async function measureRestores(cluster, { location, bytes }) {
  const whole = await measure(cluster, { kind: 'restore', location })
  note('restore, entries/s', whole.perSec)
  note('restore, MiB of memory', whole.memoryMiB)
  await withClient(cluster, async (other) => {
    const gets = { kind: 'gets', seconds }
    const copy = { what: 'restore', location, prefix }
    const bytesPerSecMax = (whole.perSec * bytes) / entries / 4
    note('p99 of gets at rest, ms', await atRest(cluster, other, gets))
    note('  beside a rate-limited restore', await beside(cluster, { ...copy, bytesPerSecMax }, other, gets))
    note('  beside a restore', await beside(cluster, copy, other, gets))
  })
}

async function withCluster(directory, use) {
  const cluster = await LocalCluster.create({ directory })
  try {
    await cluster.start()
    return await use(cluster)
  } finally {
    await cluster.close()
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
  }
}

async function main() {
  const directory = makeRunDirectory(flags.data)
  const backup = await withCluster(join(directory, 'source'), (cluster) => measureBackups(cluster, directory))
  await withCluster(join(directory, 'target'), (cluster) => measureRestores(cluster, backup))
}

await main()
