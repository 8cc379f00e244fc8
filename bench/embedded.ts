import { execFileSync } from 'node:child_process'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { ClassicLevel } from 'classic-level'
import { open } from 'cordillera'
import { cpuSecondsOf } from '../tools/local-cluster.ts'
import type { Load } from './embedded/disk-process.ts'
import { type CpuUser, compare } from './support/compare.ts'
import { namesOf, readFlags } from './support/flags.ts'
import { anyOf, KEY_KINDS } from './support/keys.ts'
import type { Timing } from './support/latencies.ts'
import { measureOwnRate } from './support/own-rate.ts'
import { ROUND_OPTIONS } from './support/rounds.ts'
import { makeRunDirectory } from './support/run-directory.ts'
import { formatRows, median } from './support/summary.ts'
import { diskBytes } from './support/usage.ts'
import { VALUE_KINDS, valuePool } from './support/values.ts'

/**
 * Compares an embedded database with `classic-level` on the same disk and the same keys and values.
 * Both have their default options, and sync every measured write. Only `unsynced` does not: it
 * sets our `sync: false` against the default of `classic-level`.
 */
const flags = readFlags('embedded', {
  ...ROUND_OPTIONS,
  seconds: { help: 'length of each measurement', default: 1, quick: 0.2 },
  warmup: { help: 'seconds of each load before the first round', default: 2, quick: 0.2 },
  keys: { help: 'number of keys', default: 100_000, quick: 2_000 },
  entries: { help: 'number of entries for measuring memory', default: 3_000_000, quick: 10_000 },
  stored: { help: 'number of documents for disk and indexed', default: 1_000_000, quick: 5_000 },
  values: { help: 'values for rates and disk', oneOf: namesOf(VALUE_KINDS), default: 'json' },
  only: {
    help: 'what to measure',
    listOf: ['put', 'unsynced', 'batch', 'indexed', 'get', 'iterate', 'start', 'memory', 'disk'],
    default: 'put,unsynced,batch,indexed,get,iterate,start,memory,disk',
  },
  alone: { help: 'measure no rates of classic-level, for --cpu-prof', default: false },
})

const { values: VALUES, meanBytes } = valuePool(flags.values)
const CHAINS = 256
const BATCH = 100
const OWNERS = 5_000
const NO_VALUE = Buffer.alloc(0)
const DURABLY = { sync: true }

/** The calls that both databases get. */
interface Level {
  put(key: string, value: Buffer, options?: typeof DURABLY): Promise<unknown>
  batch(operations: Put[], options?: typeof DURABLY): Promise<unknown>
  get(key: string): Promise<Buffer | undefined>
  iterator(options?: { gte: string; limit: number }): AsyncIterable<[string, Buffer]> & { all(): Promise<unknown[]> }
  close(): Promise<void>
}

type Put = { type: 'put'; key: string; value: Buffer }

interface Subject {
  name: string
  nodes: CpuUser[]
  db: Level
}

/** `chains` loops call `run` concurrently. It resolves to the number of units that it handled. */
interface Scenario {
  name: string
  unit: string
  chains: number
  run(db: Level, keys: string[]): Promise<number>
}

const SCENARIOS: Scenario[] = [
  { name: 'put-256', unit: 'puts', chains: CHAINS, run: put },
  { name: 'put-1', unit: 'puts', chains: 1, run: put },
  { name: 'batch-100', unit: 'puts', chains: 1, run: putBatch },
  { name: 'get-256', unit: 'gets', chains: CHAINS, run: get },
  { name: 'get-1', unit: 'gets', chains: 1, run: get },
  { name: 'iterate', unit: 'entries', chains: 1, run: iterate },
  { name: 'iterate-all', unit: 'entries', chains: 1, run: iterateAll },
  { name: 'iterate-10', unit: 'iterators', chains: 1, run: iterateTen },
]
const BATCHED_SCENARIOS = [{ name: 'put-256-batched', unit: 'puts', chains: CHAINS, run: putBatched }]
const UNSYNCED_SCENARIOS = [{ name: 'unsynced-put-1', unit: 'puts', chains: 1, run: putUnsynced }]

const INDEXED_SCENARIOS = [1, 64].map((chains) => ({
  name: `indexed-${chains}`,
  unit: 'documents',
  chains,
  run: putIndexed,
}))

const COSTS = [
  { name: 'start-new (ms)', rounds: 3 * flags.rounds, folder: (round: number) => `new-${round}` },
  { name: 'start-again (ms)', rounds: 3 * flags.rounds, folder: () => 'again' },
  {
    name: 'start-many (ms)',
    rounds: 1,
    folder: () => 'many',
    script: 'many-starts.ts',
    args: [`${30 * flags.rounds}`],
  },
  { name: 'memory (MiB)', rounds: 1, folder: () => 'memory', args: [`${flags.entries}`] },
]

const RATE_COLUMNS = [
  ['', 'name'],
  ['per second', 'perSec', 0],
  ['of classic-level', 'ratio', 2],
  ['min', 'ratioMin', 2],
  ['max', 'ratioMax', 2],
  ['CPU µs', 'cpuMicros', 1],
  ['of classic-level', 'cpuRatio', 2],
  ['', 'note'],
] as const
const COST_COLUMNS = [
  ['', 'name'],
  ['Cordillera', 'ours', 0],
  ['classic-level', 'theirs', 0],
  ['ratio', 'ratio', 2],
] as const

async function main() {
  const directory = makeRunDirectory(flags.data)
  const costs = [...measureCosts(directory), ...(flags.only.includes('disk') ? measureDisk(directory) : [])]
  const rates = [
    ...(await measureRates(join(directory, 'synced'), SCENARIOS, true)),
    ...(await measureRates(join(directory, 'batched'), BATCHED_SCENARIOS, true)),
    ...(await measureRates(join(directory, 'unsynced'), UNSYNCED_SCENARIOS, false)),
    ...(await measureRates(join(directory, 'indexed'), INDEXED_SCENARIOS, true, fillIndexed)),
  ]
  if (rates.length > 0) console.log(`\n${formatRows(rates, RATE_COLUMNS)}`)
  if (costs.length > 0) console.log(`\n${formatRows(costs, COST_COLUMNS)}`)
}

function isSelected({ name }: { name: string }) {
  return flags.only.some((word) => name.startsWith(word))
}

async function measureRates(directory: string, scenarios: Scenario[], sync: boolean, fill = fillPlain) {
  if (!scenarios.some(isSelected)) return []
  const encodings = { keyEncoding: 'utf8', valueEncoding: 'buffer' }
  const nodes = [{ cpuSeconds: () => cpuSecondsOf(process.pid) }]
  const subjects: Subject[] = [
    { name: 'cordillera', nodes, db: open<string, Buffer>(join(directory, 'ours'), { ...encodings, sync }) },
  ]
  if (!flags.alone)
    subjects.unshift({
      name: 'classic-level',
      nodes: [],
      db: new ClassicLevel<string, Buffer>(join(directory, 'theirs'), encodings),
    })
  const keys = Array.from({ length: flags.keys }, (_, i) => KEY_KINDS.hex(i))
  const loads = scenarios.filter(isSelected).map((scenario) => ({
    name: `${scenario.name} (${scenario.unit})`,
    run: ({ db }: Subject, { seconds }: Timing) =>
      measureOwnRate(() => scenario.run(db, keys), scenario.chains, seconds),
  }))
  try {
    for (const { db } of subjects) await fill(db, keys)
    return await compare({ subjects, loads, flags })
  } finally {
    await Promise.all(subjects.map(({ db }) => db.close()))
  }
}

/** Lower is better. Each figure comes from a new process. */
function measureCosts(directory: string) {
  return COSTS.filter(isSelected).map(({ name, rounds, folder, script = 'fresh-process.js', args = [] }) => {
    const file = fileURLToPath(new URL(`embedded/${script}`, import.meta.url))
    const costOf = (library: string, round: number) =>
      Number(execFileSync(process.execPath, [file, library, join(directory, library, folder(round)), ...args]))
    const pairs = Array.from({ length: rounds }, (_, round) => [
      costOf('cordillera', round),
      costOf('classic-level', round),
    ])
    const [ours, theirs] = [0, 1].map((side) => median(pairs.map((pair) => pair[side]!)))
    return { name, ours, theirs, ratio: ours! / theirs! }
  })
}

/** Loads each database in one process, and opens it again in another. */
function measureDisk(directory: string) {
  const script = fileURLToPath(new URL('embedded/disk-process.ts', import.meta.url))
  const [ours, theirs] = ['cordillera', 'classic-level'].map((library) => {
    const path = join(directory, library, 'disk')
    const run = (...args: string[]) => JSON.parse(`${execFileSync(process.execPath, [script, library, path, ...args])}`)
    const { seconds, written }: Load = run(flags.values, `${flags.stored}`)
    const figures = {
      'sorted load (s)': seconds,
      'keys and values (MB)': (flags.stored * (KEY_KINDS.user(0).length + meanBytes)) / 1e6,
      'on disk (MB)': diskBytes(path) / 1e6,
      'written by the load (MB)': written / 1e6,
      'read to open (MB)': run() / 1e6,
    }
    rmSync(path, { recursive: true })
    return figures
  })
  return namesOf(ours!).map((name) => ({
    name,
    ours: ours![name],
    theirs: theirs![name],
    ratio: ours![name] / theirs![name],
  }))
}

async function fillPlain(db: Level, keys: string[]) {
  for (let at = 0; at < keys.length; at += 1_000) {
    await db.batch(keys.slice(at, at + 1_000).map((key) => ({ type: 'put' as const, key, value: anyOf(VALUES) })))
  }
}

/** A document under a random id, with entries in an index by owner and one by time, as sublevels store them. */
function indexedDocument(number: number): Put[] {
  const id = KEY_KINDS.hex(number)
  return [
    { type: 'put', key: `!documents!${id}`, value: anyOf(VALUES) },
    { type: 'put', key: `!by-owner!${KEY_KINDS.hex(number % OWNERS)}/${id}`, value: NO_VALUE },
    { type: 'put', key: `!by-time!${String(number).padStart(14, '0')}/${id}`, value: NO_VALUE },
  ]
}

async function fillIndexed(db: Level) {
  for (let at = 0; at < flags.stored; at += 500) {
    await db.batch(Array.from({ length: 500 }, (_, i) => indexedDocument(at + i)).flat())
  }
}

async function put(db: Level, keys: string[]) {
  await db.put(anyOf(keys), anyOf(VALUES), DURABLY)
  return 1
}

const nextBatch: Put[] = []
let lastWrite: Promise<unknown> = Promise.resolve()

/** For `classic-level`, the puts that wait for a write share the next. Cordillera gets no help. */
async function putBatched(db: Level, keys: string[]) {
  if (!(db instanceof ClassicLevel)) return put(db, keys)
  nextBatch.push({ type: 'put', key: anyOf(keys), value: anyOf(VALUES) })
  // Waiting for the event loop lets all callers of the last batch join this one.
  if (nextBatch.length === 1)
    lastWrite = lastWrite.then(() => nextTurn()).then(() => db.batch(nextBatch.splice(0), DURABLY))
  await lastWrite
  return 1
}

async function putUnsynced(db: Level, keys: string[]) {
  await db.put(anyOf(keys), anyOf(VALUES))
  return 1
}

async function putBatch(db: Level, keys: string[]) {
  const operations = Array.from({ length: BATCH }, () => ({
    type: 'put' as const,
    key: anyOf(keys),
    value: anyOf(VALUES),
  }))
  await db.batch(operations, DURABLY)
  return BATCH
}

let nextDocument = flags.stored

async function putIndexed(db: Level) {
  await db.batch(indexedDocument(nextDocument++), DURABLY)
  return 1
}

async function get(db: Level, keys: string[]) {
  if ((await db.get(anyOf(keys))) === undefined) throw new Error('A value is missing.')
  return 1
}

async function iterate(db: Level) {
  let count = 0
  for await (const [key, value] of db.iterator()) count += key.length > 0 && value.length > 0 ? 1 : 0
  return count
}

async function iterateAll(db: Level) {
  return (await db.iterator().all()).length
}

/** The call of index lookups, queues and triple stores. */
async function iterateTen(db: Level, keys: string[]) {
  if ((await db.iterator({ gte: anyOf(keys), limit: 10 }).all()).length === 0) throw new Error('A key is missing.')
  return 1
}

await main()
