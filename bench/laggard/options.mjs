import { readFlags } from '../support/flags.mjs'

const FLAGS = {
  ranges: { help: 'initial ranges besides the system range', default: 4 },
  writes: { help: 'writes while the node is down', default: 200_000, quick: 3_000 },
  'value-bytes': { help: 'size of each value', default: 1024 },
  keys: { help: 'number of keys', default: 200_000, quick: 5_000 },
  connections: { help: 'maximum writes in flight', default: 128 },
  rate: { help: 'writes per second; 0 uses --load', default: 0, quick: 500 },
  load: { help: 'share of the measured maximum rate', default: 0.5 },
  seconds: { help: 'length of the quiet and after phases', default: 30, quick: 2 },
  'sample-ms': { help: 'sampling interval', default: 500 },
  lag: { help: 'lag, in entries, that counts as caught up', default: 200 },
  'rss-max': { help: 'maximum RSS of a surviving node, in MiB', default: 768 },
  'rss-later-max': { help: 'maximum RSS growth during the down phase', default: 1.15 },
  'log-max': { help: 'maximum log size of a surviving node, in MiB', default: 192 },
  'return-max': { help: 'maximum seconds to catch up', default: 120 },
  'p99-ratio-max': { help: 'maximum p99 growth during catch-up', default: 2 },
  'rate-share-min': { help: 'minimum share of the rate in each phase', default: 0.95 },
  'snapshots-min': { help: 'minimum snapshots; -1 is one per range in long runs', default: -1 },
}

/** How much of a range's log is retained for a lagging follower. */
const LAGGARD_LOG_BYTES = 16 * 1024 * 1024

export function readOptions(args = process.argv.slice(2)) {
  const flags = readFlags('laggard', FLAGS, args)
  const load = {
    ranges: flags.ranges,
    writes: flags.writes,
    valueBytes: flags['value-bytes'],
    keys: flags.keys,
    connections: flags.connections,
    ratePerSec: flags.rate || undefined,
    loadShare: flags.load,
    seconds: flags.seconds,
    sampleMs: flags['sample-ms'],
    lagMax: flags.lag,
  }
  const bounds = {
    rssMaxMiB: flags['rss-max'],
    rssLaterMax: flags['rss-later-max'],
    logMaxMiB: flags['log-max'],
    returnSecondsMax: flags['return-max'],
    p99RatioMax: flags['p99-ratio-max'],
    rateShareMin: flags['rate-share-min'],
    snapshotsMin: flags['snapshots-min'] < 0 ? snapshotsNeeded(load) : flags['snapshots-min'],
  }
  return { ...load, bounds, isQuick: flags.quick, dataPath: flags.data }
}

/** Expects one snapshot per range if the writes clearly exceed the retained log. */
function snapshotsNeeded({ ranges, writes, valueBytes }) {
  return (writes / ranges) * valueBytes > 2 * LAGGARD_LOG_BYTES ? ranges : 0
}
