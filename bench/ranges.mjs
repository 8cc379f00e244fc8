import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import { connect } from 'cordillera'
import { bin, LocalCluster } from '../tools/local-cluster.mjs'
import { cpuSecondsOfAll, waitUntilIdle } from './support/compare.mjs'
import { readFlags } from './support/flags.mjs'
import { anyOf } from './support/keys.mjs'
import { clientLoad, dataSet, httpLoad, openConnectClient } from './support/loads.mjs'
import { makeRunDirectory } from './support/run-directory.mjs'
import { formatRows, median } from './support/summary.mjs'

/**
 * Does the same work on clusters with more and more ranges. The smallest is the control. They run
 * one after another, because even an idle cluster with many ranges would slow the others.
 */
const flags = readFlags('ranges', {
  ranges: { help: 'list of range counts', default: '6,2000,10000', quick: '6,20' },
  nodes: { help: 'nodes per cluster', default: 3 },
  seconds: { help: 'length of each measurement', default: 3, quick: 0.3 },
  warmup: { help: 'seconds of each load before it is measured', default: 3, quick: 0.2 },
  keys: { help: 'number of keys', default: 20_000, quick: 200 },
})

const READY_MS = 120_000
/** A cluster that is still busy after this long is measured anyway. */
const SETTLE_MS = 10_000
/** Single calls come this far apart, so that they share no messages. */
const CALL_PAUSE_MS = 10

const counts = flags.ranges.split(',').map(Number)
if (!counts.every((count) => Number.isInteger(count) && count > 0))
  throw new Error('--ranges takes a list such as 6,2000')
if (flags.nodes < 3) throw new Error('Use at least three --nodes, because one of them is killed.')
counts.sort((a, b) => a - b)
const data = dataSet(flags.keys)
const directory = makeRunDirectory(flags.data)
const results = []
for (const [i, initialRanges] of counts.entries()) {
  console.log(`measuring ${initialRanges} ranges`)
  const cluster = await LocalCluster.create({ directory: join(directory, `${i}`), nodes: flags.nodes, initialRanges })
  try {
    for (const node of cluster.nodes) node.start()
    await cluster.waitUntilReady(READY_MS)
    results.push(await measureCluster(cluster))
  } finally {
    await cluster.close()
  }
  // A larger cluster may fail, so print what is known.
  report(results)
}

async function measureCluster({ nodes }) {
  // Splits for load would change the number of ranges.
  const body = JSON.stringify({ placementEnabled: false })
  await nodes[0].json('/v1/admin/settings', { method: 'PUT', headers: { 'content-type': 'application/json' }, body })
  const figures = {
    ...(await measureRates(nodes)),
    ...(await measureIdle('idle', nodes)),
    ...(await measureListing(nodes[0])),
    ...(await measureSingleCalls(nodes)),
  }
  await nodes.at(-1).kill()
  const survivors = nodes.slice(0, -1)
  for (const node of survivors) await node.waitUntilReady(READY_MS)
  return { ...figures, ...(await measureIdle('one node down', survivors)) }
}

async function measureRates(nodes) {
  const client = await openConnectClient(nodes, data)
  const timing = { leadInSeconds: flags.warmup, seconds: flags.seconds }
  const rateOf = async (load) => (await load.run({ client, nodes }, timing)).perSec
  const overHttp = (method) => httpLoad({ method, connections: 64, target: 'all', data })
  try {
    return {
      'gets/s': await rateOf(clientLoad({ operation: 'get', inFlight: 256 })),
      'puts/s': await rateOf(clientLoad({ operation: 'put', inFlight: 256 })),
      'HTTP gets/s': await rateOf(overHttp('GET')),
      'HTTP puts/s': await rateOf(overHttp('PUT')),
    }
  } finally {
    client.stop()
  }
}

async function measureIdle(name, nodes) {
  await waitUntilIdle(nodes, SETTLE_MS)
  const { cpuSeconds, messages, frames, seconds } = await costOf(nodes, () => pause(flags.seconds * 1_000))
  return {
    [`${name}, % of a core per node`]: (100 * cpuSeconds) / seconds / nodes.length,
    [`${name}, Raft messages/s`]: messages / seconds,
    [`${name}, frames/s`]: frames / seconds,
  }
}

/** The time of `range ls` includes the start of its process. */
async function measureListing(node) {
  const command = [bin, 'range', 'ls', '--endpoint', node.url]
  const overviewMs = await timeOf(() => node.json('/v1/admin/overview'))
  const listMs = await timeOf(() => promisify(execFile)(process.execPath, command, { maxBuffer: 256 << 20 }))
  return { 'overview, ms': overviewMs, 'range ls, ms': listMs, 'range ls / overview': listMs / overviewMs }
}

/** Frames also carry calls, pings and the answers to the client. Idle traffic is not subtracted. */
async function measureSingleCalls(nodes) {
  const db = connect(nodes.map(({ peerAddress }) => peerAddress))
  try {
    // The client learns its routes first.
    await db.getMany(data.keys.slice(0, 200))
    const { result: gets, messages, frames } = await costOf(nodes, () => timesOf(() => db.get(anyOf(data.keys))))
    return {
      'single get, Raft messages': messages / gets.length,
      'single get, frames': frames / gets.length,
      'put until watched, median ms': await watchDelayMs(db, nodes),
    }
  } finally {
    await db.close()
  }
}

async function watchDelayMs(db, nodes) {
  const watch = db.watch({ progressMs: 1_000 })[Symbol.asyncIterator]()
  const untilEvent = async () => {
    while ((await watch.next()).value.events.length === 0);
  }
  try {
    // The first item shows that every range records its changes.
    await watch.next()
    await waitUntilIdle(nodes)
    return median(await timesOf(() => Promise.all([db.put(anyOf(data.keys), 'v'), untilEvent()])))
  } finally {
    await watch.return()
  }
}

/** Repeats a call for the length of a measurement. */
async function timesOf(call) {
  const times = []
  const endMs = performance.now() + flags.seconds * 1_000
  while (performance.now() < endMs) {
    times.push(await timeOf(call))
    await pause(CALL_PAUSE_MS)
  }
  return times
}

async function timeOf(call) {
  const startMs = performance.now()
  await call()
  return performance.now() - startMs
}

/** Adds up what the nodes spend while `work` runs. */
async function costOf(nodes, work) {
  const scrape = () => Promise.all(nodes.map((node) => node.metrics()))
  const before = await scrape()
  const [startMs, startCpuSeconds] = [performance.now(), cpuSecondsOfAll(nodes)]
  const result = await work()
  const cpuSeconds = cpuSecondsOfAll(nodes) - startCpuSeconds
  const seconds = (performance.now() - startMs) / 1_000
  const after = await scrape()
  const growth = (name) => after.reduce((sum, metrics, i) => sum + metrics.get(name) - before[i].get(name), 0)
  const messages = growth('cordillera_raft_messages_sent_total')
  return { result, seconds, cpuSeconds, messages, frames: growth('cordillera_peer_frames_sent_total') }
}

function report(all) {
  const rows = Object.entries(all[0]).map(([name, control]) => {
    const row = { name }
    for (const [i, { [name]: value }] of all.entries()) {
      row[`value${i}`] = value.toFixed(value < 100 ? 1 : 0)
      if (control > 0) row[`ratio${i}`] = value / control
    }
    return row
  })
  const columns = counts
    .slice(0, all.length)
    .flatMap((count, i) => [[`${count}`, `value${i}`], ...(i > 0 ? [['ratio', `ratio${i}`, 2]] : [])])
  console.log(`\n${flags.nodes} nodes; ratios to ${counts[0]} ranges\n`)
  console.log(formatRows(rows, [['ranges', 'name'], ...columns]))
}
