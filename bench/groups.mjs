import { setTimeout as pause } from 'node:timers/promises'
import { LocalCluster } from '../tools/local-cluster.mjs'
import { atMost, exitCodeOf, printClaims, verdictsOf } from './support/claims.mjs'
import { readFlags } from './support/flags.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'

/**
 * Measures the start-up time, CPU, memory and failover time of thousands of idle Raft groups on
 * three nodes. Exits with 1 if a claim is broken.
 */
const flags = readFlags('groups', {
  ranges: { help: 'number of ranges', default: 10_000 },
  seconds: { help: 'time to measure idle CPU, including full GCs', default: 180 },
})

const options = { ranges: flags.ranges, seconds: flags.seconds }
const FEW = 16
const START_MS = 120_000
/** V8 needs about two minutes to collect the garbage from start-up. */
const CALM_MS = 150_000
const RETURN_MS = 30_000

async function main() {
  const few = await withCluster(FEW, async (cluster) => {
    await untilLed(cluster.nodes, FEW)
    await pause(CALM_MS)
    return residentBytes(cluster.nodes)
  })
  const figures = await withCluster(options.ranges, (cluster) => measure(cluster, few))
  console.log(figures)
  const claims = [
    atMost('founded', figures.foundedSeconds, 15, 's until every group had a leader, from empty disks'),
    atMost('restarted', figures.restartedSeconds, 15, 's until every group had a leader, after a full restart'),
    atMost('idle', Math.max(...figures.idleShares) * 100, 2, '% of a core'),
    atMost('memory', figures.bytesPerGroup / 1024, 10, 'KiB per group'),
    atMost('failover', figures.failoverSeconds, 5, 's until the groups of a killed node had new leaders'),
    atMost('calm', figures.changesPerGroup, 1.1, 'leader changes per group that the killed node led'),
  ]
  printClaims(claims)
  recordRun({ ...describeRun(), benchmark: 'groups', ...options, ...figures, claims: verdictsOf(claims) })
  return exitCodeOf(claims)
}

async function withCluster(initialRanges, use) {
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory, initialRanges })
  try {
    for (const node of cluster.nodes) node.start()
    return await use(cluster)
  } finally {
    await cluster.close()
  }
}

async function measure(cluster, bytesOfFew) {
  const { nodes } = cluster
  const { ranges } = options
  const foundedSeconds = await untilLed(nodes, ranges)
  await Promise.all(nodes.map((node) => node.stop()))
  for (const node of nodes) node.start()
  const restartedSeconds = await untilLed(nodes, ranges)
  await cluster.waitUntilReady()
  console.log(`${ranges} groups had leaders ${foundedSeconds} s after bootstrap, ${restartedSeconds} s after a restart`)
  await pause(CALM_MS)
  const bytesPerGroup = ((await residentBytes(nodes)) - bytesOfFew) / (ranges - FEW) / nodes.length
  const idleShares = await cpuShares(nodes, options.seconds)

  const [killed, ...survivors] = nodes
  const led = await sumOf([killed], 'leaders')
  const changes = await sumOf(survivors, 'leader_changes_total')
  await killed.kill()
  const failoverSeconds = await untilLed(survivors, ranges)
  killed.start()
  await killed.waitUntilReady(START_MS)
  await pause(RETURN_MS)
  const changesPerGroup = ((await sumOf(survivors, 'leader_changes_total')) - changes) / led
  return { foundedSeconds, restartedSeconds, idleShares, bytesPerGroup, led, failoverSeconds, changesPerGroup }
}

/** Returns the seconds until these nodes lead all ranges, including the system range. */
async function untilLed(nodes, ranges) {
  const startMs = performance.now()
  for (;;) {
    const seconds = Number(((performance.now() - startMs) / 1_000).toFixed(1))
    const led = await sumOf(nodes, 'leaders').catch(() => 0)
    if (led > ranges) return seconds
    if (seconds * 1_000 > START_MS) throw new Error(`after ${seconds} s ${led} of ${ranges + 1} groups have a leader`)
    await pause(100)
  }
}

async function sumOf(nodes, name) {
  const all = await Promise.all(nodes.map((node) => node.metrics()))
  return all.reduce((sum, metrics) => sum + (metrics.get(`cordillera_${name}`) ?? 0), 0)
}

async function residentBytes(nodes) {
  const all = await Promise.all(nodes.map((node) => node.metrics()))
  return all.reduce((sum, metrics) => sum + metrics.get('process_resident_memory_bytes'), 0)
}

async function cpuShares(nodes, seconds) {
  const before = nodes.map((node) => node.cpuSeconds())
  const startMs = performance.now()
  await pause(seconds * 1_000)
  const elapsed = (performance.now() - startMs) / 1_000
  return nodes.map((node, i) => Number(((node.cpuSeconds() - before[i]) / elapsed).toFixed(4)))
}

process.exitCode = await main()
