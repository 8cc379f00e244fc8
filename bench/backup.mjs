import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { LocalCluster } from '../tools/local-cluster.mjs'
import { anonymousMiB } from './grow/usage.mjs'
import { atLeast, atMost, exitCodeOf, format, printClaims, verdictsOf } from './support/claims.mjs'
import { readFlags } from './support/flags.mjs'
import { JobProcess } from './support/job-process.mjs'
import { KEY_KINDS } from './support/keys.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { roundAll } from './support/summary.mjs'

/**
 * Loads, scans and backs up a cluster, and restores the backup into a new one. Each of these runs
 * in a new process, and another process measures the gets and puts beside it. Exits with 1 if it
 * misses a goal.
 */
const flags = readFlags('backup', {
  millions: { help: 'size, in millions of entries', default: 5, quick: 0.02 },
  seconds: { help: 'length of each measurement of gets or puts', default: 10, quick: 0.3 },
  after: { help: 'seconds of puts after a backup', default: 60, quick: 0.3 },
  values: { help: 'random, or hex, which compresses to half', default: 'random' },
})
const { seconds, after, values } = flags
const entries = Math.round(flags.millions * 1e6)
if (!['random', 'hex'].includes(values)) throw new Error('--values must be random or hex')
/** The keys of the largest power of ten that is at most half of the data share this prefix. */
const partDigits = Math.floor(Math.log10(entries / 2))
const prefix = KEY_KINDS.user(0).slice(0, -partDigits)
/** A smaller part ends before the process has reached its steady memory. */
const STEADY_ENTRIES_MIN = 1e6
const SAMPLE_MS = 100
const figures = {}

function note(name, value) {
  figures[name] = value
  console.log(`${name.padEnd(28)}${format(value)}`)
}

async function withClient(cluster, use) {
  const client = new JobProcess(new URL('backup/client.mjs', import.meta.url))
  try {
    const addresses = cluster.nodes.map((node) => node.peerAddress)
    return await use(client, await client.do({ kind: 'open', addresses, entries, values }))
  } finally {
    client.stop()
  }
}

/** Runs a job in a new process. Adds its rate, and the most memory that the process had. */
function measure(cluster, job) {
  return withClient(cluster, async (client, pid) => {
    let memoryMiB = 0
    const timer = setInterval(() => {
      memoryMiB = Math.max(memoryMiB, anonymousMiB(pid))
    }, SAMPLE_MS)
    const startedMs = performance.now()
    const result = await client.do(job).finally(() => clearInterval(timer))
    const elapsedSec = (performance.now() - startedMs) / 1_000
    return { ...result, memoryMiB, perSec: entries / elapsedSec, bytesPerSec: result?.bytes / elapsedSec }
  })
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
  note('loadPerSec', (await measure(cluster, { kind: 'load', from: 0, to: entries })).perSec)
  // This pass absorbs the compactions that the load has left over.
  await measure(cluster, { kind: 'scan' })
  note('scanPerSec', (await measure(cluster, { kind: 'scan' })).perSec)
  const first = await measure(cluster, { kind: 'backup', location })
  note('backupPerSec', first.perSec)
  note('backupMiB', first.memoryMiB)
  note('partBackupMiB', (await measure(cluster, { kind: 'backup', location: scratch, prefix })).memoryMiB)
  const from = Math.floor(entries / 3)
  await measure(cluster, { kind: 'load', from, to: from + Math.floor(entries / 100) })
  const second = await measure(cluster, { kind: 'backup', location })
  note('secondWrittenPercent', (100 * second.writtenBytes) / first.writtenBytes)
  await withClient(cluster, async (other) => {
    const [gets, puts] = ['gets', 'puts'].map((kind) => ({ kind, seconds }))
    const copy = { what: 'backup', location: scratch }
    await other.do({ kind: 'gets', seconds: seconds / 3 })
    note('getP99Ms', await other.do(gets))
    note('getP99BrakedBackupMs', await beside(cluster, { ...copy, bytesPerSecMax: first.bytesPerSec / 4 }, other, gets))
    note('getP99BackupMs', await beside(cluster, copy, other, gets))
    await other.do({ kind: 'puts', seconds: seconds / 3 })
    note('putsPerSec', await other.do(puts))
    note('putsPerSecDuringBackup', await beside(cluster, copy, other, puts))
    note('putsPerSecAfterBackup', await other.do({ kind: 'puts', seconds: after }))
  })
  return { location, bytes: first.bytes }
}

async function measureRestores(cluster, { location, bytes }) {
  const whole = await measure(cluster, { kind: 'restore', location })
  note('restorePerSec', whole.perSec)
  note('restoreMiB', whole.memoryMiB)
  await withClient(cluster, async (other) => {
    const gets = { kind: 'gets', seconds }
    const copy = { what: 'restore', location, prefix }
    const bytesPerSecMax = (whole.perSec * bytes) / entries / 4
    await other.do({ kind: 'gets', seconds: seconds / 3 })
    note('getP99RestoredMs', await other.do(gets))
    note('getP99BrakedRestoreMs', await beside(cluster, { ...copy, bytesPerSecMax }, other, gets))
    note('getP99RestoreMs', await beside(cluster, copy, other, gets))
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
  if (flags.quick) return 0
  const f = figures
  const growth = 10 ** partDigits >= STEADY_ENTRIES_MIN ? f.backupMiB / f.partBackupMiB : undefined
  const claims = [
    atLeast('backup', f.backupPerSec / f.scanPerSec, 0.7, 'times the rate of a scan'),
    atLeast('restore', f.restorePerSec / f.loadPerSec, 0.8, 'times the rate of a load'),
    atMost('memory', growth, 1.25, `times that for ${10 ** partDigits} entries`),
    atMost('second backup', f.secondWrittenPercent, 5, '% of the bytes of the first'),
    atMost('p99 beside a braked backup', f.getP99BrakedBackupMs / f.getP99Ms, 2, 'times that at rest'),
    atMost('p99 beside a braked restore', f.getP99BrakedRestoreMs / f.getP99RestoredMs, 2, 'times that at rest'),
    atLeast('puts during a backup', f.putsPerSecDuringBackup / f.putsPerSec, 0.5, 'times those before it'),
    atLeast('puts after a backup', f.putsPerSecAfterBackup / f.putsPerSec, 0.5, 'times those before it'),
  ]
  console.log()
  printClaims(claims)
  const options = { entries, seconds, after, values }
  recordRun({ ...describeRun(), benchmark: 'backup', ...options, ...roundAll(figures), claims: verdictsOf(claims) })
  return exitCodeOf(claims)
}

process.exitCode = await main()
