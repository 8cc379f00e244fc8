import { join } from 'node:path'
import type { StoreJobs } from './peers/store-process.ts'
import { isInstalled, PEERS, type PeerName } from './peers/stores.ts'
import { type Build, otherBuilds, THIS_BUILD } from './support/checkouts.ts'
import { compare } from './support/compare.ts'
import { TEXT_LENGTH } from './support/documents.ts'
import { namesOf, readFlags } from './support/flags.ts'
import { JobProcess } from './support/job-process.ts'
import type { Timing } from './support/latencies.ts'
import { ROUND_OPTIONS } from './support/rounds.ts'
import { makeRunDirectory } from './support/run-directory.ts'
import { formatRows } from './support/summary.ts'

/**
 * Compares an embedded database with other checkouts, and with the peers that are installed. Each
 * store has a process of its own. Ratios are relative to the first checkout, or else to this build.
 */
const OPERATIONS = ['scan', 'get', 'put', 'transfer'] as const

const flags = readFlags('peers [BUILT_CHECKOUT…]', {
  ...ROUND_OPTIONS,
  seconds: { help: 'length of each measurement', default: 1, quick: 0.1 },
  warmup: { help: 'seconds of each load before its first round', default: 2, quick: 0.1 },
  only: { help: 'the loads, in order', listOf: OPERATIONS, default: OPERATIONS.join() },
  callers: { help: 'list of numbers of concurrent callers', default: '64,1', quick: '4' },
  peers: { help: 'what to run, if it is installed', listOf: namesOf(PEERS), default: namesOf(PEERS).join() },
  keys: { help: 'number of documents', default: 100_000, quick: 2_000 },
  text: { help: 'letters in each document', default: TEXT_LENGTH },
  memory: { help: 'the option memoryMiB, or 0 for its default', default: 0 },
  'after-scans': { help: 'scan all documents before each measurement', default: false },
})
const callerCounts = flags.callers.split(',').map(Number)
if (!callerCounts.every((count) => Number.isInteger(count) && count >= 1)) {
  throw new Error('--callers takes whole numbers from 1')
}

const COLUMNS = [
  ['', 'name'],
  ['per second', 'perSec', 0],
  ['rate', 'ratio', 2],
  ['min', 'ratioMin', 2],
  ['max', 'ratioMax', 2],
  ['CPU µs', 'cpuMicros', 1],
  ['CPU', 'cpuRatio', 2],
  ['', 'note'],
] as const

for (const peer of flags.peers) if (!isInstalled(peer)) console.log(`${peer} is not installed, so it is left out`)
const directory = makeRunDirectory(flags.data)
const subjects = [...otherBuilds(flags.positionals), THIS_BUILD, ...flags.peers.filter(isInstalled)].map(subjectOf)
try {
  const { keys, text, memory } = flags
  await Promise.all(
    subjects.map(({ name, source, store }) =>
      store.do({ kind: 'open', source, directory: join(directory, name), keys, text, memory }),
    ),
  )
  const rows = []
  for (const operation of flags.only) {
    for (const callers of callerCounts) {
      const run = async ({ store }: (typeof subjects)[number], { seconds }: Timing) => {
        if (flags['after-scans']) await store.do({ kind: 'sweep' })
        return store.do({ kind: 'measure', operation, callers, seconds })
      }
      // Each load warms up just before its rounds, so that no write precedes the reads.
      rows.push(...(await compare({ subjects, loads: [{ name: `${operation}-${callers}`, run }], flags })))
    }
  }
  console.log(
    `\nMedians of ${flags.rounds} rounds of ${flags.seconds} s; ratios to ${flags.positionals[0] ?? 'this'}\n`,
  )
  console.log(formatRows(rows, COLUMNS))
} finally {
  await Promise.all(subjects.map(({ store }) => store.finish()))
}

function subjectOf(source: Build | PeerName) {
  const { name, runtimeFlags } = typeof source === 'string' ? { name: source, runtimeFlags: [] } : source
  const store = JobProcess.fork<StoreJobs>(new URL('peers/store-process.ts', import.meta.url), runtimeFlags)
  return { name, source, store, nodes: [store] }
}
