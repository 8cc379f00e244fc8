import { printClaims, verdictsOf } from '../support/claims.mjs'
import { formatRows, roundAll } from '../support/summary.mjs'

const PHASE_COLUMNS = [
  ['', 'name'],
  ['s', 'seconds', 1],
  ['writes', 'writes', 0],
  ['writes/s', 'perSec', 0],
  ['p50 ms', 'p50Ms', 2],
  ['p99 ms', 'p99Ms', 2],
  ['max ms', 'maxMs', 0],
  ['failed', 'failed', 0],
]

const NODE_COLUMNS = [
  ['while one is down', 'name'],
  ['RSS before', 'rssQuietMiB', 0],
  ['RSS MiB', 'rssMaxMiB', 0],
  ['growth', 'rssLater', 2],
  ['log MiB', 'logMaxMiB', 0],
  ['growth', 'logLater', 2],
  ['logged MiB', 'logWrittenMiB', 0],
  ['cache MiB', 'cacheMaxMiB', 0],
]

/** Prints the report and returns the record for `results.jsonl`. */
export function printReport({ phases, claims, ...run }) {
  const rows = [...phases].map(([name, figures]) => rowOf(name, figures))
  const ratios = ratiosOf(phases)
  console.log(
    `\n${run.writes} writes of ${run.valueBytes} B at ${run.ratePerSec}/s with one of three nodes down, ${run.ranges} ranges, Node.js ${run.node}, ${run.cores} cores, ${run.commit}\n`,
  )
  console.log(formatRows(rows, PHASE_COLUMNS))
  console.log(`\n${formatRows(run.nodes, NODE_COLUMNS)}`)
  console.log(`\n${describeReturn(/** @type {any} */ (run), phases, ratios).join('\n')}\n`)
  printClaims(claims)
  return {
    ...run,
    nodes: run.nodes.map(roundAll),
    phases: rows.map(roundAll),
    ratios: roundAll(ratios),
    claims: verdictsOf(claims),
  }
}

function rowOf(name, { failures, ...figures }) {
  const failed = Object.values(failures).reduce((sum, count) => sum + count, 0)
  return { name, ...figures, perSec: figures.writes / figures.seconds, failed, ...(failed > 0 ? { failures } : {}) }
}

/** Compares the p99 during catch-up with that of the other phases. */
function ratiosOf(phases) {
  const p99Ms = (phase) => phases.get(phase).p99Ms
  return {
    toQuiet: p99Ms('return') / p99Ms('quiet'),
    toDown: p99Ms('return') / p99Ms('down'),
    toAfter: p99Ms('return') / p99Ms('after'),
  }
}

function describeReturn({ returned, snapshots, lagMax, quietLagMax }, phases, { toQuiet, toDown, toAfter }) {
  const { seconds } = phases.get('return')
  const count = (value) => (value === undefined ? 'not reported' : `${value}`)
  return [
    `${returned ? 'caught up after' : 'NOT caught up after'} ${seconds.toFixed(1)} s (no lag above ${lagMax} entries; quiet: at most ${quietLagMax})`,
    `p99 during catch-up: ${toQuiet.toFixed(2)} × quiet, ${toDown.toFixed(2)} × down, ${toAfter.toFixed(2)} × after`,
    `snapshots sent: ${count(snapshots.sent)}, installed: ${count(snapshots.installed)}, bytes sent: ${count(snapshots.bytesSent)}`,
  ]
}
