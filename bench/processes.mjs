import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { cpuSecondsOf, createMachines } from '../tools/local-cluster.mjs'
import { NativeClient } from './native/native-client.mjs'
import { atLeast, exitCodeOf, printClaims } from './support/claims.mjs'
import { readFlags } from './support/flags.mjs'
import { measure } from './support/measure.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { formatRows, median, rounded } from './support/summary.mjs'

/**
 * Compares `start --processes N` with one process, on one machine with single copies.
 *
 * The clients compete with the processes for the cores. So next to each measured rate stands a
 * *net* rate, which is computed from the servers' CPU time alone. The *loop limit* is the net rate
 * on a machine with enough cores for all background threads.
 */
const flags = readFlags('processes', {
  processes: { help: 'numbers of processes to compare with one', default: '2' },
  clients: { help: 'number of client processes', default: 2 },
  rounds: { help: 'number of rounds', default: 3, quick: 1 },
  warmup: { help: 'seconds of load before each measurement', default: 40, quick: 1 },
  seconds: { help: 'length of each measurement', default: 15, quick: 1 },
  keys: { help: 'number of keys', default: 20_000, quick: 2_000 },
  http: { help: 'send PUTs over HTTP instead of through connect()', default: false },
})

const GOAL = 1.6
const RANGES_PER_PROCESS = 2
/** For each process, so that all of them can build equally large batches. */
const IN_FLIGHT = { connect: 1_000, http: 128 }
const SPREAD_TIMEOUT_MS = 300_000
const COLUMNS = [
  ['', 'name'],
  ['puts/s', 'perSecond', 0],
  ['ratio', 'ratio', 2],
  ['server cores', 'serverCores', 2],
  ['client cores', 'clientCores', 2],
  ['net puts/s', 'netPerSecond', 0],
  ['net ratio', 'netRatio', 2],
  ['loop limit', 'loopPerSecond', 0],
  ['loop ratio', 'loopRatio', 2],
]

async function main() {
  const counts = [...new Set([1, ...flags.processes.split(',').map(Number)])]
  const directory = makeRunDirectory(flags.data)
  const targets = []
  try {
    for (const count of counts) {
      const [machine] = await createMachines({
        directory: join(directory, `${count}`),
        machines: 1,
        processesMax: count,
      })
      const clients = flags.http ? [] : Array.from({ length: flags.clients }, () => new NativeClient())
      targets.push({ count, machine, clients, rounds: [] })
      await prepare(targets.at(-1))
    }
    for (let round = 0; round < flags.rounds; round++) {
      for (const target of round % 2 === 0 ? targets : targets.toReversed())
        target.rounds.push(await measureOnce(target))
    }
    return report(targets)
  } finally {
    for (const client of targets.flatMap(({ clients }) => clients)) client.stop()
    await Promise.all(targets.map(({ machine }) => machine.stop()))
  }
}

/** Starts the machine and deals its ranges out evenly. */
async function prepare(target) {
  const { count, machine, clients } = target
  machine.start(['--init', '--processes', `${count}`, '--initial-ranges', `${count * RANGES_PER_PROCESS}`])
  await machine.waitUntilReady()
  await command(machine, 'PUT', 'settings', { placementEnabled: false })
  const deadlineMs = performance.now() + SPREAD_TIMEOUT_MS
  while (!(await trySpread(machine, count))) {
    if (performance.now() > deadlineMs) throw new Error(`the ranges did not spread\n${machine.log()}`)
    await pause(200)
  }
  for (const client of clients) await client.do({ kind: 'open', addresses: [machine.peerAddress], count: flags.keys })
}

/** Placement would do the same under load, but the measurement would have to wait for it. */
async function trySpread(machine, count) {
  const { ranges } = await machine.json('/v1/admin/ranges')
  const moves = ranges
    .map(({ rangeId, leader }) => ({ rangeId, add: 1 + (rangeId % count), remove: leader }))
    .filter(({ rangeId, add, remove }) => rangeId !== 1 && add !== remove)
  for (const { rangeId, ...move } of moves) {
    // A move fails while another one is running, and is then tried again.
    await command(machine, 'POST', `ranges/${rangeId}/replicas?wait=true`, move).catch(() => {})
  }
  return moves.length === 0
}

async function command(machine, method, path, body) {
  const headers = { 'content-type': 'application/json' }
  const response = await machine.fetch(`/v1/admin/${path}`, { method, headers, body: JSON.stringify(body) })
  const text = await response.text()
  if (!response.ok) throw new Error(`${path}: ${text}`)
}

async function measureOnce(target) {
  const pids = [target.machine.pid, ...target.machine.processPids()]
  const samples = []
  const sample = () =>
    samples.push({
      atSec: performance.now() / 1_000,
      all: pids.map((pid) => cpuSecondsOf(pid)),
      loops: pids.map((pid) => cpuSecondsOf(pid, pid)),
    })
  const put = flags.http ? putOverHttp : putThroughConnect
  // A node tunes its garbage collector only after half a minute of unbroken load.
  await put(target, flags.warmup, () => {})
  const loads = await put(target, flags.seconds, sample)
  const [before, after] = samples
  const cores = (kind) => after[kind].map((seconds, i) => (seconds - before[kind][i]) / (after.atSec - before.atSec))
  const perSecond = sum(loads.map((load) => load.perSecond))
  const serverCores = sum(cores('all'))
  const loopShare = Math.max(...cores('loops'))
  // The rate could rise until the busiest event loop fills a core, or all threads fill the machine.
  const usedShare = Math.max(loopShare, serverCores / availableParallelism())
  const clientCores = sum(loads.map((load) => load.perSecond * load.clientCpuMicros)) / 1e6
  return {
    perSecond,
    serverCores,
    clientCores,
    netPerSecond: perSecond / usedShare,
    loopPerSecond: perSecond / loopShare,
  }
}

async function putThroughConnect({ count, clients }, seconds, sample) {
  const chains = Math.ceil((IN_FLIGHT.connect * count) / clients.length)
  const job = { kind: 'measure', operation: 'put', chains, seconds, warmupSeconds: 0 }
  sample()
  return await Promise.all(clients.map((client) => client.do(job))).finally(sample)
}

function putOverHttp({ count, machine }, seconds, sample) {
  const { keys, clients } = flags
  const connections = Math.ceil((IN_FLIGHT.http * count) / clients)
  const job = { urls: [machine.url], method: 'PUT', kind: 'even', keys, connections, seconds, warmupSeconds: 1 }
  return Promise.all(
    Array.from({ length: clients }, async (_, i) => {
      const { requestsPerSec, clientCpuMicrosPerRequest, errors } = await measure(job, [], i === 0 ? sample : undefined)
      if (Object.keys(errors).length > 0) throw new Error(`PUTs failed: ${JSON.stringify(errors)}`)
      return { perSecond: requestsPerSec, clientCpuMicros: clientCpuMicrosPerRequest }
    }),
  )
}

function report(targets) {
  const rows = targets.map(({ count, rounds }) => {
    const ratioOf = (figure) => rounded(median(rounds.map((round, i) => round[figure] / targets[0].rounds[i][figure])))
    const medians = Object.keys(rounds[0]).map((figure) => [
      figure,
      rounded(median(rounds.map((round) => round[figure]))),
    ])
    return {
      name: `--processes ${count}`,
      count,
      ...Object.fromEntries(medians),
      ratio: ratioOf('perSecond'),
      netRatio: ratioOf('netPerSecond'),
      loopRatio: ratioOf('loopPerSecond'),
    }
  })
  const { rounds, warmup, seconds, keys, clients, http } = flags
  console.log(`Medians of ${rounds} rounds of ${seconds} s\n\n${formatRows(rows, COLUMNS)}\n`)
  if (flags.quick) return 0
  recordRun({ ...describeRun(), benchmark: 'processes', rounds, warmup, seconds, keys, clients, http, rows })
  const pairs = http ? [] : rows.filter(({ count }) => count === 2)
  const claims = pairs.map(({ netRatio }) => atLeast('two processes', netRatio, GOAL, 'times the net puts of one'))
  printClaims(claims)
  return exitCodeOf(claims)
}

function sum(numbers) {
  return numbers.reduce((a, b) => a + b, 0)
}

process.exitCode = await main()
