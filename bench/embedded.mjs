import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { readFlags } from './support/flags.mjs'
import { anyOf, KEY_KINDS, randomValues } from './support/keys.mjs'
import { makeRunDirectory } from './support/run-directory.mjs'
import { formatRows, median, summariseRatios } from './support/summary.mjs'

/**
 * Compares an embedded database with `classic-level` (`sync: true`) on the same disk and the same
 * keys.
 */
const flags = readFlags('embedded', {
  rounds: { help: 'number of rounds', default: 3, quick: 1 },
  seconds: { help: 'length of each measurement', default: 1, quick: 0.2 },
  keys: { help: 'number of keys', default: 100_000, quick: 2_000 },
  entries: { help: 'number of entries for measuring memory', default: 3_000_000, quick: 10_000 },
  only: { help: 'filter scenarios by name, such as put,get' },
  profile: { help: 'run only this scenario on Cordillera, for --cpu-prof' },
})

const VALUES = randomValues()
const CHAINS = 256
const BATCH = 100
const DURABLY = { sync: true }

/** `chains` loops call `run` concurrently. It resolves to the number of units that it handled. */
const SCENARIOS = [
  { name: 'put-256', unit: 'puts', chains: CHAINS, run: put },
  { name: 'put-1', unit: 'puts', chains: 1, run: put },
  { name: 'batch-100', unit: 'puts', chains: 1, run: putBatch },
  { name: 'get-256', unit: 'gets', chains: CHAINS, run: get },
  { name: 'get-1', unit: 'gets', chains: 1, run: get },
  { name: 'iterate', unit: 'entries', chains: 1, run: iterate },
  { name: 'iterate-all', unit: 'entries', chains: 1, run: iterateAll },
]

const COSTS = [
  { name: 'start-new (ms)', rounds: 3 * flags.rounds, folder: (round) => `new-${round}` },
  { name: 'start-again (ms)', rounds: 3 * flags.rounds, folder: () => 'again' },
  { name: 'memory (MiB)', rounds: 1, folder: () => 'memory', args: [`${flags.entries}`] },
]

async function main() {
  const [{ open }, { ClassicLevel }] = await Promise.all([import('cordillera'), import('classic-level')])
  const directory = makeRunDirectory(flags.data)
  const costs = flags.profile === undefined ? measureCosts(directory) : []
  const encodings = { keyEncoding: 'utf8', valueEncoding: 'buffer' }
  const ours = open(join(directory, 'ours'), encodings)
  const theirs = new ClassicLevel(join(directory, 'theirs'), encodings)
  const keys = Array.from({ length: flags.keys }, (_, i) => KEY_KINDS.hex(i))
  try {
    if (flags.profile !== undefined) return await profile(ours, keys)
    for (const db of [ours, theirs]) await fill(db, keys)
    const scenarios = SCENARIOS.filter(isSelected)
    const rows = await measure(scenarios, { ours, theirs }, keys)
    report(scenarios, rows, costs)
  } finally {
    await Promise.all([ours.close(), theirs.close()])
  }
}

function isSelected({ name }) {
  return flags.only?.split(',').some((part) => name.includes(part)) ?? true
}

/** Lower is better. Each figure comes from a new process. */
function measureCosts(directory) {
  const script = fileURLToPath(new URL('embedded/fresh-process.mjs', import.meta.url))
  return COSTS.filter(isSelected).map(({ name, rounds, folder, args = [] }) => {
    const costOf = (library, round) =>
      Number(execFileSync(process.execPath, [script, library, join(directory, library, folder(round)), ...args]))
    const pairs = Array.from({ length: rounds }, (_, round) => [
      costOf('cordillera', round),
      costOf('classic-level', round),
    ])
    const [ours, theirs] = [0, 1].map((side) => median(pairs.map((pair) => pair[side])))
    return { name, ours, theirs, ratio: ours / theirs }
  })
}

async function profile(db, keys) {
  await fill(db, keys)
  const scenario = SCENARIOS.find(({ name }) => name === flags.profile)
  if (scenario === undefined) throw new Error(`there is no scenario "${flags.profile}"`)
  console.log(`${Math.round(await rateOf(scenario, db, keys, flags.seconds))} ${scenario.unit}/s`)
}

async function fill(db, keys) {
  for (let at = 0; at < keys.length; at += 1_000) {
    await db.batch(keys.slice(at, at + 1_000).map((key) => ({ type: 'put', key, value: anyOf(VALUES) })))
  }
}

async function measure(scenarios, { ours, theirs }, keys) {
  const { rounds, seconds } = flags
  const rows = new Map(scenarios.map(({ name }) => [name, []]))
  // Warm up both databases.
  for (const scenario of scenarios) for (const db of [ours, theirs]) await rateOf(scenario, db, keys, seconds / 2)
  for (let round = 0; round < rounds; round++) {
    for (const scenario of scenarios) {
      const rates = {}
      const order = round % 2 === 0 ? ['ours', 'theirs'] : ['theirs', 'ours']
      for (const name of order) rates[name] = await rateOf(scenario, name === 'ours' ? ours : theirs, keys, seconds)
      rows.get(scenario.name).push(rates)
    }
  }
  return rows
}

function report(scenarios, rates, costs) {
  const rows = scenarios.map(({ name, unit }) => {
    const ratios = rates.get(name).map(({ ours, theirs }) => ours / theirs)
    return {
      name: `${name} (${unit})`,
      ours: median(rates.get(name).map(({ ours }) => ours)),
      theirs: median(rates.get(name).map(({ theirs }) => theirs)),
      ...summariseRatios(ratios),
    }
  })
  console.log(`${formatRows(rows, COLUMNS)}\n\n${formatRows(costs, COST_COLUMNS)}`)
}

const COLUMNS = [
  ['', 'name'],
  ['Cordillera/s', 'ours', 0],
  ['classic-level/s', 'theirs', 0],
  ['ratio', 'ratio', 2],
  ['min', 'ratioMin', 2],
  ['max', 'ratioMax', 2],
]

const COST_COLUMNS = [
  ['', 'name'],
  ['Cordillera', 'ours', 0],
  ['classic-level', 'theirs', 0],
  ['ratio', 'ratio', 2],
]

/** Returns units per second. */
async function rateOf({ run, chains }, db, keys, seconds) {
  const startedAt = performance.now()
  const endsAt = startedAt + seconds * 1_000
  let count = 0
  const chain = async () => {
    while (performance.now() < endsAt) {
      const units = await run(db, keys)
      count += units
    }
  }
  await Promise.all(Array.from({ length: chains }, chain))
  return (count * 1_000) / (performance.now() - startedAt)
}

async function put(db, keys) {
  await db.put(anyOf(keys), anyOf(VALUES), DURABLY)
  return 1
}

async function putBatch(db, keys) {
  const operations = Array.from({ length: BATCH }, () => ({ type: 'put', key: anyOf(keys), value: anyOf(VALUES) }))
  await db.batch(operations, DURABLY)
  return BATCH
}

async function get(db, keys) {
  if ((await db.get(anyOf(keys))) === undefined) throw new Error('A value is missing.')
  return 1
}

async function iterate(db) {
  let count = 0
  for await (const [key, value] of db.iterator()) count += key.length > 0 && value.length > 0 ? 1 : 0
  return count
}

async function iterateAll(db) {
  return (await db.iterator().all()).length
}

await main()
