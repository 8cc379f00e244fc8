import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import type { Overview } from '@cordillera/api'
import { type Cordillera, connect } from 'cordillera'
import { bin, LocalCluster, type NodeProcess } from '../tools/local-cluster.ts'
import { compare, cpuSecondsOfAll, waitUntilIdle } from './support/compare.ts'
import { readFlags } from './support/flags.ts'
import { anyOf, type Method } from './support/keys.ts'
import {
  type ClusterSubject,
  changeSettings,
  clientLoad,
  dataSet,
  httpLoad,
  type LoadFigures,
  type LoadTiming,
  openConnectClient,
  startHttpClient,
} from './support/loads.ts'
import { ROUND_OPTIONS, steadyMedians } from './support/rounds.ts'
import { makeRunDirectory } from './support/run-directory.ts'
import { type Column, formatRows, median } from './support/summary.ts'

/**
 * Does the same work on clusters with more and more ranges. The smallest is the control. They all
 * run at once and take turns under each load, so that a change in the machine's speed hits them
 * alike. A waiting cluster uses some CPU time too, and the table shows how much.
 */
const flags = readFlags('ranges', {
  ranges: { help: 'list of range counts', default: '6,2000,10000', quick: '6,20' },
  nodes: { help: 'nodes per cluster', default: 3 },
  'puts-only': { help: 'measure only puts through connect()', default: false },
  ...ROUND_OPTIONS,
  seconds: { help: 'length of each measurement', default: 2, quick: 0.3 },
  warmup: { help: 'seconds of each load before the first round', default: 8, quick: 0.2 },
  idle: { help: 'length of each measurement without load', default: 20, quick: 0.3 },
  keys: { help: 'number of keys', default: 20_000, quick: 200 },
})

const READY_MS = 120_000
/** A cluster that is still busy after this long is measured anyway. */
const SETTLE_MS = 10_000
/** A turn begins once the nodes use less than this each. Thousands of ranges never get to zero. */
const IDLE_CORES_PER_NODE = 0.06
/** Single calls come this far apart, so that they share no messages. */
const CALL_PAUSE_MS = 10

/** The figures of one cluster, by the names of their rows. */
type Figures = Record<string, { value: number; note?: string | undefined }>

/** One figure of all clusters. */
interface Row {
  name: string
  values: number[]
  ratios: (number | undefined)[]
  note?: string | undefined
}

const counts = flags.ranges.split(',').map(Number)
if (!counts.every((count) => Number.isInteger(count) && count > 0))
  throw new Error('--ranges takes a list such as 6,2000')
if (flags.nodes < 3) throw new Error('Use at least three --nodes, because one of them is killed.')
counts.sort((a, b) => a - b)
const data = dataSet(flags.keys)
const directory = makeRunDirectory(flags.data)
const rows: Row[] = []
const subjects: ClusterSubject[] = []
try {
  for (const [i, count] of counts.entries()) await addCluster(join(directory, `${i}`), count)
  await measureRates()
  if (!flags['puts-only']) await measureCosts()
} finally {
  // A large cluster may fail, so print what is known.
  report()
  for (const { client } of subjects) client?.stop()
  await Promise.all(subjects.map(({ cluster }) => cluster.close()))
}

async function addCluster(path: string, initialRanges: number) {
  console.log(`starting ${initialRanges} ranges`)
  const cluster = await LocalCluster.create({ directory: path, nodes: flags.nodes, initialRanges })
  const { nodes } = cluster
  const subject: ClusterSubject = { name: `${initialRanges}`, cluster, nodes }
  subjects.push(subject)
  for (const node of nodes) node.start()
  await cluster.waitUntilReady(READY_MS)
  // Splits for load would change the number of ranges.
  await changeSettings(cluster, { placementEnabled: false })
  subject.client = await openConnectClient(nodes, data)
}

function runningNodes() {
  return subjects.flatMap(({ nodes }) => nodes).filter((node) => node.isRunning)
}

function waitUntilAllIdle(waitMsMax: number) {
  return waitUntilIdle(runningNodes(), waitMsMax, IDLE_CORES_PER_NODE * runningNodes().length)
}

async function measureRates() {
  const httpClient = startHttpClient()
  const overHttp = (method: Method) => httpLoad({ client: httpClient, method, connections: 64, target: 'all', data })
  const loads = [
    withBystanders('gets/s', clientLoad({ operation: 'get', inFlight: 256 })),
    withBystanders('puts/s', clientLoad({ operation: 'put', inFlight: 256 })),
    withBystanders('HTTP gets/s', overHttp('GET')),
    withBystanders('HTTP puts/s', overHttp('PUT')),
  ].filter(({ name }) => name === 'puts/s' || !flags['puts-only'])
  const idleCores = IDLE_CORES_PER_NODE * runningNodes().length
  const medians = await compare({ subjects, loads, flags, idleCores }).finally(() => httpClient.stop())
  for (const { name } of loads) {
    const own = medians.splice(0, subjects.length)
    const all = <Figure extends keyof (typeof own)[number]>(figure: Figure) => own.map((row) => row[figure])
    rows.push(
      { name, values: all('perSec'), ratios: all('ratio'), note: own[0]!.note },
      { name: '  CPU µs of the nodes for each', values: all('cpuMicros'), ratios: all('cpuRatio') },
      { name: '  other clusters, % of a core', values: all('bystanders'), ratios: [] },
    )
  }
  for (const { client } of subjects) client!.stop()
}

async function measureCosts() {
  await waitUntilAllIdle(SETTLE_MS)
  addRows(await Promise.all(subjects.map(({ nodes }) => measureIdle('idle', nodes))))
  for (const measure of [measureListing, measureSingleCalls, measureKill]) {
    const figures: Figures[] = []
    for (const { nodes } of subjects) figures.push(await measure(nodes))
    addRows(figures)
  }
}

/** Adds the percent of a core that the waiting clusters use during a turn of `load`. */
function withBystanders(
  name: string,
  load: { run(subject: ClusterSubject, timing: LoadTiming): Promise<LoadFigures> },
) {
  const run = async (subject: ClusterSubject, timing: LoadTiming) => {
    const others = runningNodes().filter((node) => !subject.nodes.includes(node))
    const used: number[] = []
    const figures = await load.run(subject, { ...timing, onWindow: () => used.push(cpuSecondsOfAll(others)) })
    return { ...figures, bystanders: (100 * (used[1]! - used[0]!)) / timing.seconds }
  }
  return { name, run }
}

/** The first measurement begins as soon as the survivors are ready. Ends the cluster. */
async function measureKill(nodes: NodeProcess[]) {
  await nodes.at(-1)!.kill()
  const survivors = nodes.slice(0, -1)
  for (const node of survivors) await node.waitUntilReady(READY_MS)
  const figures = {
    ...(await measureIdle(`first ${flags.idle} s after a kill`, survivors)),
    ...(await measureIdle('one node down', survivors)),
  }
  await Promise.all(survivors.map((node) => node.kill()))
  return figures
}

async function measureIdle(name: string, nodes: NodeProcess[]) {
  const { cpuSeconds, messages, frames, seconds } = await costOf(nodes, () => pause(flags.idle * 1_000))
  return {
    [`${name}, % of a core per node`]: { value: (100 * cpuSeconds) / seconds / nodes.length },
    [`${name}, Raft messages/s`]: { value: messages / seconds },
    [`${name}, frames/s`]: { value: frames / seconds },
  }
}

/** The time of `range ls` includes the start of its process. */
async function measureListing([node]: NodeProcess[]) {
  const command = [bin, 'range', 'ls', '--endpoint', node!.url]
  const overview = await steadyMs(() => overviewMs(node!))
  const list = await steadyMs(() =>
    timeOf(() => promisify(execFile)(process.execPath, command, { maxBuffer: 256 << 20 })),
  )
  return {
    'overview, ms': overview,
    'range ls, ms': list,
    'range ls / overview': { value: list.value / overview.value },
  }
}

/** A node repeats its answer for `refreshMs`, so this waits until the next call needs a new one. */
async function overviewMs(node: NodeProcess) {
  const startMs = performance.now()
  const { refreshMs } = await node.json<Overview>('/v1/admin/overview')
  const ms = performance.now() - startMs
  await pause(refreshMs)
  return ms
}

/** Repeats `measure`, which resolves to milliseconds, until those have stopped falling. */
async function steadyMs(measure: () => Promise<number>) {
  const { perSec, note } = await steadyMedians(async () => ({ perSec: 1_000 / (await measure()) }), flags)
  return { value: 1_000 / perSec, note }
}

/** Frames also carry calls, pings and the answers to the client. Idle traffic is not subtracted. */
async function measureSingleCalls(nodes: NodeProcess[]) {
  const db = connect(nodes.map(({ peerAddress }) => peerAddress))
  try {
    // The client learns its routes first.
    await db.getMany(data.keys.slice(0, 200))
    const { result: gets, messages, frames } = await costOf(nodes, () => timesOf(() => db.get(anyOf(data.keys))))
    return {
      'single get, Raft messages': { value: messages / gets.length },
      'single get, frames': { value: frames / gets.length },
      'put until watched, median ms': await watchDelayMs(db),
    }
  } finally {
    await db.close()
  }
}

async function watchDelayMs(db: Cordillera) {
  const watch = db.watch({ progressMs: 1_000 })[Symbol.asyncIterator]()
  const untilEvent = async () => {
    while ((await watch.next()).value!.events.length === 0);
  }
  try {
    // The first item shows that every range records its changes.
    await watch.next()
    await waitUntilAllIdle(SETTLE_MS)
    const putUntilEvent = () => Promise.all([db.put(anyOf(data.keys), 'v'), untilEvent()])
    return await steadyMs(async () => median(await timesOf(putUntilEvent)))
  } finally {
    await watch.return()
  }
}

/** Repeats a call for the length of a measurement. */
async function timesOf(call: () => Promise<unknown>) {
  const times: number[] = []
  const endMs = performance.now() + flags.seconds * 1_000
  while (performance.now() < endMs) {
    times.push(await timeOf(call))
    await pause(CALL_PAUSE_MS)
  }
  return times
}

async function timeOf(call: () => Promise<unknown>) {
  const startMs = performance.now()
  await call()
  return performance.now() - startMs
}

/** Adds up what the nodes spend while `work` runs. */
async function costOf<Result>(nodes: NodeProcess[], work: () => Promise<Result>) {
  const scrape = () => Promise.all(nodes.map((node) => node.metrics()))
  const before = await scrape()
  const [startMs, startCpuSeconds] = [performance.now(), cpuSecondsOfAll(nodes)]
  const result = await work()
  const cpuSeconds = cpuSecondsOfAll(nodes) - startCpuSeconds
  const seconds = (performance.now() - startMs) / 1_000
  const after = await scrape()
  const growth = (name: string) =>
    after.reduce((sum, metrics, i) => sum + metrics.get(name)! - before[i]!.get(name)!, 0)
  const messages = growth('cordillera_raft_messages_sent_total')
  return { result, seconds, cpuSeconds, messages, frames: growth('cordillera_peer_frames_sent_total') }
}

function addRows(figures: Figures[]) {
  for (const name of Object.keys(figures[0]!)) {
    const values = figures.map((one) => one[name]!.value)
    const ratios = values[0]! > 0 ? values.map((value) => value / values[0]!) : []
    rows.push({ name, values, ratios, note: figures.map((one) => one[name]!.note).find(Boolean) })
  }
}

function report() {
  const lines = rows.map(({ name, values, ratios, note }) => {
    const line: Record<string, unknown> = { name, note }
    for (const [i, value] of values.entries()) {
      line[`value${i}`] = value.toFixed(value < 100 ? 1 : 0)
      line[`ratio${i}`] = ratios[i]
    }
    return line
  })
  const columns = counts.flatMap((count, i): Column<Record<string, unknown>>[] => [
    [`${count}`, `value${i}`],
    ...(i > 0 ? [['ratio', `ratio${i}`, 2] as const] : []),
  ])
  console.log(`\n${flags.nodes} nodes; ratios to ${counts[0]} ranges\n`)
  console.log(formatRows(lines, [['ranges', 'name'], ...columns, ['', 'note']]))
}
