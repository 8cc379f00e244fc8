import { parseArgs } from 'node:util'
import { DATA_PATH } from '../support/run-record.mjs'

const NUMBERS = {
  ranges: { argument: 'N', help: 'initial ranges besides the system range', preset: 4, max: 900 },
  writes: { argument: 'N', help: 'writes while the node is down', preset: 200_000 },
  'value-bytes': { argument: 'N', help: 'size of each value', preset: 1024, max: 1024 * 1024 },
  keys: { argument: 'N', help: 'number of keys', preset: 200_000 },
  connections: { argument: 'N', help: 'maximum writes in flight', preset: 128 },
  rate: { argument: 'N', help: 'writes per second; overrides --load' },
  load: { argument: 'SHARE', help: 'share of the measured maximum rate', preset: 0.5, max: 1 },
  seconds: { argument: 'N', help: 'length of the quiet and after phases', preset: 30 },
  'sample-ms': { argument: 'N', help: 'sampling interval', preset: 500, max: 5_000 },
  lag: { argument: 'N', help: 'lag, in entries, that counts as caught up', preset: 200 },
  'rss-max': { argument: 'MIB', help: 'maximum RSS of a surviving node', preset: 768 },
  'rss-later-max': {
    argument: 'RATIO',
    help: 'maximum RSS growth during the down phase',
    preset: 1.15,
  },
  'log-max': { argument: 'MIB', help: 'maximum log size of a surviving node', preset: 192 },
  'return-max': { argument: 'SECONDS', help: 'maximum time to catch up', preset: 120 },
  'p99-ratio-max': { argument: 'RATIO', help: 'maximum p99 growth during catch-up', preset: 2 },
  'rate-share-min': { argument: 'SHARE', help: 'minimum share of the rate in each phase', preset: 0.95, max: 1 },
  'snapshots-min': {
    argument: 'N',
    help: 'minimum snapshots installed (default: one per range, 0 in short runs)',
    min: 0,
  },
}

const QUICK = { writes: 3_000, rate: 500, seconds: 2, keys: 5_000 }

/** How much of a range's log is retained for a lagging follower. */
const LAGGARD_LOG_BYTES = 16 * 1024 * 1024

export const HELP = `npm run bench -- laggard [options]
${Object.entries(NUMBERS).map(describe).join('\n')}
  --data DIR                data directory, on a real disk (default: bench/.data)
  --quick                   run a smoke test and record nothing`

function describe([name, { argument, help, preset }]) {
  return `  ${`--${name} ${argument}`.padEnd(24)}  ${help}${preset === undefined ? '' : ` (default: ${preset})`}`
}

/** Returns undefined for `--help`. Throws if an option is invalid. */
export function readOptions(args = process.argv.slice(2)) {
  const { values: flags } = parseArgs({
    args,
    options: {
      ...Object.fromEntries(Object.keys(NUMBERS).map((name) => [name, { type: 'string' }])),
      data: { type: 'string', default: DATA_PATH },
      quick: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  })
  if (flags.help) return undefined
  const number = (name) => parse(name, flags[name], (flags.quick ? QUICK[name] : undefined) ?? NUMBERS[name].preset)
  const load = {
    ranges: number('ranges'),
    writes: number('writes'),
    valueBytes: number('value-bytes'),
    keys: number('keys'),
    connections: number('connections'),
    ratePerSec: number('rate'),
    loadShare: number('load'),
    seconds: number('seconds'),
    sampleMs: number('sample-ms'),
    lagMax: number('lag'),
  }
  const bounds = {
    rssMaxMiB: number('rss-max'),
    rssLaterMax: number('rss-later-max'),
    logMaxMiB: number('log-max'),
    returnSecondsMax: number('return-max'),
    p99RatioMax: number('p99-ratio-max'),
    rateShareMin: number('rate-share-min'),
    snapshotsMin: number('snapshots-min') ?? snapshotsNeeded(load),
  }
  return { ...load, bounds, isQuick: flags.quick, dataPath: flags.data }
}

function parse(name, text, preset) {
  if (text === undefined) return preset
  const { argument, min = Number.MIN_VALUE, max = Number.MAX_SAFE_INTEGER } = NUMBERS[name]
  const value = Number(text)
  const isWhole = argument !== 'N' || Number.isInteger(value)
  if (text.trim() !== '' && isWhole && value >= min && value <= max) return value
  const range = `${min === 0 ? 'from 0' : 'above 0'}${max < Number.MAX_SAFE_INTEGER ? ` up to ${max}` : ''}`
  throw new Error(`--${name} must be a ${argument === 'N' ? 'whole ' : ''}number ${range}, not "${text}"`)
}

/** Expects one snapshot per range if the writes clearly exceed the retained log. */
function snapshotsNeeded({ ranges, writes, valueBytes }) {
  return (writes / ranges) * valueBytes > 2 * LAGGARD_LOG_BYTES ? ranges : 0
}
