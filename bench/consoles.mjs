import { setMaxListeners } from 'node:events'
import { get } from 'node:http'
import { buffer } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import { gunzipSync } from 'node:zlib'
import { LocalCluster } from '../tools/local-cluster.mjs'
import { atMost, exitCodeOf, printClaims, verdictsOf } from './support/claims.mjs'
import { readFlags } from './support/flags.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'

/**
 * Measures the CPU that open consoles cost the node that serves them. Each console polls everything
 * that any page polls. Exits with 1 if a claim is broken.
 */
const flags = readFlags('consoles', {
  ranges: { help: 'number of ranges', default: 5_000, quick: 16 },
  consoles: { help: 'number of open consoles', default: 10 },
  seconds: { help: 'time with consoles, and again without', default: 120, quick: 10 },
  calm: { help: 'seconds to wait after the start', default: 30, quick: 2 },
})
const { ranges, consoles, seconds, calm } = flags
const CHARTS_MS = 10_000
const REST_WAIT_MS_MAX = 300_000
const CHARTED = 'process_cpu_seconds_total,process_resident_memory_bytes,cordillera_leaders,cordillera_replicas'

async function main() {
  const cluster = await LocalCluster.create({ directory: makeRunDirectory(flags.data), initialRanges: ranges })
  try {
    for (const node of cluster.nodes) node.start()
    await cluster.waitUntilReady(120_000)
    return await measure(cluster.nodes)
  } finally {
    await cluster.close()
  }
}

async function measure(nodes) {
  const [{ url }] = nodes
  const { refreshMs } = JSON.parse(gunzipSync(await fetchBytes(`${url}/v1/admin/overview`)).toString())
  await withConsoles(nodes, refreshMs, () => pause(calm * 1_000))
  await untilPlacementRests(url)
  // The nodes' own work comes in waves and fades after the start, so the two states take turns.
  /** @type {{ open: number[][], closed: number[][] }} */
  const turns = { open: [], closed: [] }
  for (let ms = 0; ms < seconds * 1_000; ms += CHARTS_MS) {
    turns.open.push(await withConsoles(nodes, refreshMs, () => cpuPercents(nodes)))
    turns.closed.push(await cpuPercents(nodes))
  }
  const [open, closed] = [means(turns.open), means(turns.closed)]
  const overviewBytes = (await fetchBytes(`${url}/v1/admin/overview`)).length
  const costByTurn = turns.open.map(([percent], turn) => rounded(percent - turns.closed[turn][0]))
  console.log({ refreshMs, open, closed, costByTurn })
  const claims = [
    atMost('cost', open[0] - closed[0], 3, `% of a core for ${consoles} consoles, on their node`),
    atMost('size', overviewBytes / 1_000, 150, 'KB for an overview'),
  ]
  printClaims(claims)
  const figures = { ranges, consoles, seconds, refreshMs, open, closed, costByTurn, overviewBytes }
  if (!flags.quick) recordRun({ ...describeRun(), benchmark: 'consoles', ...figures, claims: verdictsOf(claims) })
  return exitCodeOf(claims)
}

/** After an uneven start, moving the leaders costs far more than the consoles do. */
async function untilPlacementRests(url) {
  const deadlineMs = performance.now() + REST_WAIT_MS_MAX
  while (performance.now() < deadlineMs) {
    const { operators } = JSON.parse(await (await fetch(`${url}/v1/admin/operators`)).text())
    if (operators.every(({ endedAt }) => endedAt !== null && Date.now() - Date.parse(endedAt) > CHARTS_MS)) return
    await pause(1_000)
  }
  throw new Error('placement has not come to rest')
}

async function withConsoles(nodes, refreshMs, run) {
  const [{ url }] = nodes
  const closing = new AbortController()
  const { signal } = closing
  setMaxListeners(2 * consoles, signal)
  const charts = nodes.map((_, i) => `metrics?node=${i + 1}&names=${CHARTED}`)
  const polls = Array.from({ length: consoles }, (_, i) => [
    poll(url, ['overview', 'operators'], { everyMs: refreshMs, phase: i / consoles, signal }),
    poll(url, ['heat', ...charts], { everyMs: CHARTS_MS, phase: i / consoles, signal }),
  ])
  const [result] = await Promise.all([run().finally(() => closing.abort()), ...polls.flat()])
  return result
}

async function poll(url, paths, { everyMs, phase, signal }) {
  const wait = (ms) => pause(ms, true, { signal }).catch(() => false)
  for (let ms = phase * everyMs; await wait(ms); ms = everyMs) {
    await Promise.all(paths.map((path) => fetchBytes(`${url}/v1/admin/${path}`)))
  }
}

/** Returns the body as it was sent. */
async function fetchBytes(url) {
  const answer = await new Promise((resolve, reject) => {
    get(url, { headers: { 'accept-encoding': 'gzip' } }, resolve).on('error', reject)
  })
  if (answer.statusCode !== 200) throw new Error(`${url} answered ${answer.statusCode}`)
  return buffer(answer)
}

/** Measures one turn, in which each console polls everything at least once. */
async function cpuPercents(nodes) {
  const before = nodes.map((node) => node.cpuSeconds())
  await pause(CHARTS_MS)
  return nodes.map((node, i) => ((node.cpuSeconds() - before[i]) / (CHARTS_MS / 1_000)) * 100)
}

/** Each node's mean over all turns. */
function means(turns) {
  return turns[0].map((_, i) => rounded(turns.reduce((sum, turn) => sum + turn[i], 0) / turns.length))
}

function rounded(percent) {
  return Number(percent.toFixed(2))
}

process.exitCode = await main()
