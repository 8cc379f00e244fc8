import { atMost, format } from '../support/claims.mjs'

/** Summarises the memory and log size of the surviving nodes. */
export function summariseNodes({ quiet, down }) {
  return down[0].nodes.map(({ name }, i) => {
    const series = (figure, samples = down) => samples.map(({ nodes }) => nodes[i][figure])
    const logWritten = series('logWrittenMiB')
    return {
      name,
      rssQuietMiB: Math.max(...series('rssMiB', quiet)),
      rssMaxMiB: Math.max(...series('rssMiB')),
      rssLater: lateGrowth(series('rssMiB')),
      logMaxMiB: Math.max(...series('logMiB')),
      logLater: lateGrowth(series('logMiB')),
      logWrittenMiB: logWritten.at(-1) - logWritten[0],
      cacheMaxMiB: Math.max(...series('cacheMiB')),
    }
  })
}

/**
 * Divides the mean of the last third by that of the middle third. Returns undefined if there are
 * too few samples.
 */
export function lateGrowth(values) {
  const third = Math.floor(values.length / 3)
  if (third < THIRD_MIN) return undefined
  return mean(values.slice(-third)) / mean(values.slice(third, 2 * third))
}

const THIRD_MIN = 5

function mean(values) {
  return values.reduce((sum, value) => sum + value, 0) / values.length
}

/** Counts the snapshots since `before`. A counter that a node does not report stays undefined. */
export function countSnapshots(before, after, returned) {
  const since = (figure) => sum(after.map((one, i) => one[figure] - before[i][figure]))
  return { sent: since('sent'), installed: returned.installed, bytesSent: since('bytesSent') }
}

function sum(values) {
  const total = values.reduce((all, value) => all + value, 0)
  return Number.isNaN(total) ? undefined : total
}

/** @returns a list of `{ claim, verdict: 'holds' | 'broken' | 'untested', detail }` */
export function decideClaims({ phases, nodes, snapshots, returned, bounds }) {
  const rssLater = highest(nodes.map((one) => one.rssLater))
  const ratio = phases.get('return').p99Ms / phases.get('quiet').p99Ms
  return [
    everyWrite(phases),
    keptRate(phases, bounds),
    atMost('memory', highest(nodes.map((one) => one.rssMaxMiB)), bounds.rssMaxMiB, 'MiB peak RSS'),
    atMost('memory-grows', rssLater, bounds.rssLaterMax, 'times the RSS of the middle third'),
    logBound(nodes, bounds),
    {
      claim: 'returns',
      verdict: returned ? 'holds' : 'broken',
      detail: returned ? 'every replica has caught up' : `not in ${bounds.returnSecondsMax} s`,
    },
    snapshotBound(snapshots, bounds),
    atMost('p99', ratio, bounds.p99RatioMax, 'times the p99 of the quiet phase'),
  ]
}

/** Writes may fail only in the `fall` phase, during elections. */
function everyWrite(phases) {
  const failed = [...phases].filter(([name, { failures }]) => name !== 'fall' && Object.keys(failures).length > 0)
  const detail = failed.map(([name, { failures }]) => `${name} ${JSON.stringify(failures)}`).join(', ')
  return { claim: 'writes', verdict: failed.length === 0 ? 'holds' : 'broken', detail: detail || 'none failed' }
}

/** If the cluster cannot keep up, latencies grow with the length of the run and mean nothing. */
function keptRate(phases, { ratePerSec, rateShareMin }) {
  const shares = STEADY_PHASES.map((name) => phases.get(name).writes / phases.get(name).seconds / ratePerSec)
  const least = Math.min(...shares)
  return {
    claim: 'rate',
    verdict: least >= rateShareMin ? 'holds' : 'broken',
    detail: `${format(least)} of ${ratePerSec} writes/s in the slowest phase (at least ${rateShareMin})`,
  }
}

const STEADY_PHASES = ['quiet', 'down', 'return', 'after']

function logBound(nodes, { logMaxMiB }) {
  const written = Math.min(...nodes.map((one) => one.logWrittenMiB))
  const claim = atMost('log', highest(nodes.map((one) => one.logMaxMiB)), logMaxMiB, 'MiB peak log size')
  if (claim.verdict !== 'holds' || written > logMaxMiB) return claim
  return { ...claim, verdict: 'untested', detail: `${claim.detail}; only ${format(written)} MiB were logged` }
}

function snapshotBound({ installed }, { snapshotsMin }) {
  const claim = 'snapshots'
  if (installed === undefined) return { claim, verdict: 'untested', detail: 'not reported' }
  const detail = `${installed} installed (at least ${snapshotsMin})`
  if (snapshotsMin === 0) return { claim, verdict: 'untested', detail: `${detail}: the log may have been enough` }
  return { claim, verdict: installed >= snapshotsMin ? 'holds' : 'broken', detail }
}

function highest(values) {
  return values.includes(undefined) ? undefined : Math.max(...values)
}
