import { existsSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { bin, LocalCluster } from '../tools/local-cluster.mjs'
import { countSnapshots, decideClaims, summariseNodes } from './laggard/claims.mjs'
import { countLeaders, lagOf, Observer, readSnapshots } from './laggard/observer.mjs'
import { readOptions } from './laggard/options.mjs'
import { printReport } from './laggard/report.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { SteadyLoad } from './support/steady/steady-load.mjs'

/**
 * Keeps one of three nodes down for many writes, then lets it catch up under load. README.md
 * describes the phases. Exits with 1 if a claim is broken.
 */
/** Time to clear the backlog after the load or the leaders change. */
const SETTLE_MS = 3_000
const LED_SECONDS_MAX = 30
const SAMPLE_SECONDS_MAX = 30
/** The `down` phase times out after this multiple of its planned duration. */
const DOWN_TIMEOUT_FACTOR = 3

process.exitCode = await main(readOptions())

async function main({ bounds, isQuick, dataPath, ...load }) {
  if (!existsSync(bin)) {
    console.error('The packages are not built. Run `npm run build`.')
    return 1
  }
  const directory = makeRunDirectory(dataPath)
  const cluster = await LocalCluster.create({ directory, initialRanges: load.ranges })
  try {
    await cluster.start()
    const run = await runScenario(cluster, load, bounds)
    const claims = decideClaims({ ...run, bounds: { ...bounds, ratePerSec: run.ratePerSec } })
    const line = printReport({ ...describeRun(), benchmark: 'laggard', ...load, ...run, bounds, claims })
    if (!isQuick) recordRun(line)
    return claims.some(({ claim, verdict }) => verdict === 'broken' && (!isQuick || appliesToQuickRun(claim))) ? 1 : 0
  } finally {
    await cluster.close()
  }
}

/** A quick run is too short to judge performance. */
function appliesToQuickRun(claim) {
  return claim === 'writes' || claim === 'returns'
}

async function runScenario(cluster, options, bounds) {
  const { laggard, laggardId, nodes } = await chooseLaggard(cluster)
  const addresses = nodes.map(({ url }) => new URL(url)).map(({ hostname, port }) => ({ host: hostname, port }))
  const load = await SteadyLoad.open({ ...options, addresses })
  const observer = new Observer({ nodes, sampleMs: options.sampleMs })
  try {
    const ratePerSec = await warmUp(load, options)
    const begin = (phase) => {
      observer.phase = phase
      load.begin(phase, ratePerSec)
      console.log(`${phase} …`)
    }
    begin('settle')
    await pause(SETTLE_MS)
    begin('quiet')
    await pause(options.seconds * 1000)
    await observer.until(() => true, SAMPLE_SECONDS_MAX)

    begin('fall')
    await laggard.kill()
    await untilLed(observer, laggardId)
    await pause(SETTLE_MS)
    begin('down')
    await load.untilAcknowledged(options.writes, (DOWN_TIMEOUT_FACTOR * options.writes) / ratePerSec)
    await observer.until(() => true, SAMPLE_SECONDS_MAX)

    const snapshotsBefore = await Promise.all(nodes.map(readSnapshots))
    begin('return')
    laggard.start()
    const isBack = ({ ranges }) => lagOf(ranges, laggardId) <= options.lagMax
    const returned = (await observer.until(isBack, bounds.returnSecondsMax)) !== undefined
    begin('after')
    const snapshots = countSnapshots(
      snapshotsBefore,
      await Promise.all(nodes.map(readSnapshots)),
      returned ? await readSnapshots(laggard) : {},
    )
    await pause(options.seconds * 1000)
    const phases = await load.finish()
    await observer.stop()
    return { ratePerSec, phases, returned, snapshots, ...observationsOf(observer, laggardId) }
  } finally {
    load.kill()
  }
}

/** Chooses the node with the fewest leaders, so that killing it causes the fewest elections. */
async function chooseLaggard({ nodes }) {
  const [{ nodes: registered }, { ranges }] = await Promise.all([
    nodes[0].json('/v1/admin/nodes'),
    nodes[0].json('/v1/admin/ranges'),
  ])
  const leads = registered.map(({ nodeId, httpAddress }) => ({
    nodeId,
    node: nodes.find((one) => one.httpAddress === httpAddress),
    count: countLeaders(ranges, nodeId),
  }))
  const least = leads.reduce((best, one) => (one.count <= best.count ? one : best))
  return { laggard: least.node, laggardId: least.nodeId, nodes: nodes.filter((node) => node !== least.node) }
}

/** Returns the write rate for the run: `--rate`, or a share of the measured maximum. */
async function warmUp(load, { ratePerSec, loadShare, seconds }) {
  if (ratePerSec !== undefined) return ratePerSec
  console.log('Measuring the maximum rate …')
  load.begin('warm-up')
  await pause(SETTLE_MS)
  load.begin('closed')
  const startMs = performance.now()
  await pause(Math.min(seconds * 1000, 5_000))
  const perSec = load.acknowledged / ((performance.now() - startMs) / 1000)
  if (perSec < 1) throw new Error('no write was acknowledged')
  return Math.ceil(loadShare * perSec)
}

async function untilLed(observer, laggardId) {
  const isLed = ({ ranges }) => ranges.every(({ leader }) => leader !== null && leader !== laggardId)
  if ((await observer.until(isLed, LED_SECONDS_MAX)) !== undefined) return
  throw new Error(`${LED_SECONDS_MAX} s after the kill there are still ranges without a leader`)
}

function observationsOf({ samples }, laggardId) {
  const [quiet, down] = ['quiet', 'down'].map((name) => samples.filter(({ phase }) => phase === name))
  return {
    quietLagMax: Math.max(...quiet.map(({ ranges }) => lagOf(ranges, laggardId) ?? 0)),
    nodes: summariseNodes({ quiet, down }),
  }
}
