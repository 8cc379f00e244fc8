import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { readFlags } from './support/flags.mjs'
import { KEY_KINDS, VALUE_BYTES } from './support/keys.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { formatRows, median, roundAll } from './support/summary.mjs'

/**
 * Compares an embedded database with `classic-level` (`sync: true`) on the same disk and the same
 * keys. Exits with 1 if a median ratio misses its goal.
 */
const flags = readFlags('embedded', {
  rounds: { help: 'number of rounds', default: 5, quick: 1 },
  seconds: { help: 'length of each measurement', default: 2, quick: 0.2 },
  keys: { help: 'number of keys', default: 100_000, quick: 2_000 },
  entries: { help: 'number of entries for measuring memory', default: 3_000_000, quick: 10_000 },
  only: { help: 'filter scenarios by name, such as put,get' },
  profile: { help: 'run only this scenario on Cordillera, for --cpu-prof' },
})

const VALUES = 256
const CHAINS = 256
const BATCH = 100
const DURABLY = { sync: true }

/** `chains` loops call `run` concurrently. Each call counts as `per` units. */
const SCENARIOS = [
  {
    name: 'put-256',
    unit: 'puts',
    chains: CHAINS,
    goal: 3,
    run: (db, pick) => db.put(pick.key(), pick.value(), DURABLY),
  },
  { name: 'put-1', unit: 'puts', chains: 1, goal: 0.8, run: (db, pick) => db.put(pick.key(), pick.value(), DURABLY) },
  {
    name: 'batch-100',
    unit: 'puts',
    per: BATCH,
    chains: 1,
    goal: 0.7,
    run: (db, pick) => db.batch(pick.batch(), DURABLY),
  },
  { name: 'get-256', unit: 'gets', chains: CHAINS, goal: 0.7, run: (db, pick) => db.get(pick.key()) },
  { name: 'get-1', unit: 'gets', chains: 1, goal: 0.7, run: (db, pick) => db.get(pick.key()) },
  { name: 'iterate', unit: 'entries', goal: 0.7, count: iterate },
  { name: 'iterate-all', unit: 'entries', goal: 0.7, count: iterateAll },
]

const COSTS = [
  { name: 'start-new (ms)', rounds: 3 * flags.rounds, folder: (round) => `new-${round}`, ratioMax: 3 },
  { name: 'start-again (ms)', rounds: 3 * flags.rounds, folder: () => 'again', ratioMax: 3 },
  { name: 'memory (MiB)', rounds: 1, folder: () => 'memory', args: [`${flags.entries}`], oursMax: 200 },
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
    return report(scenarios, rows, costs)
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
  return COSTS.filter(isSelected).map(({ name, rounds, folder, args = [], ratioMax, oursMax }) => {
    const costOf = (library, round) =>
      Number(execFileSync(process.execPath, [script, library, join(directory, library, folder(round)), ...args]))
    const pairs = Array.from({ length: rounds }, (_, round) => [
      costOf('cordillera', round),
      costOf('classic-level', round),
    ])
    const [ours, theirs] = [0, 1].map((side) => median(pairs.map((pair) => pair[side])))
    return { name, ours, theirs, ratio: ours / theirs, oursMax: oursMax ?? ratioMax * theirs }
  })
}

async function profile(db, keys) {
  await fill(db, keys)
  const scenario = SCENARIOS.find(({ name }) => name === flags.profile)
  if (scenario === undefined) throw new Error(`there is no scenario "${flags.profile}"`)
  console.log(`${Math.round(await rateOf(scenario, db, keys, flags.seconds))} ${scenario.unit}/s`)
  return 0
}

async function fill(db, keys) {
  const pick = pickerOf(keys)
  for (let at = 0; at < keys.length; at += 1_000) {
    await db.batch(keys.slice(at, at + 1_000).map((key) => ({ type: 'put', key, value: pick.value() })))
  }
}

async function measure(scenarios, { ours, theirs }, keys) {
  const { rounds, seconds } = flags
  const rows = new Map(scenarios.map(({ name }) => [name, []]))
  // Warm up both databases.
  for (const scenario of scenarios) for (const db of [ours, theirs]) await rateOf(scenario, db, keys, seconds / 4)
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
  const rows = scenarios.map(({ name, unit, goal }) => {
    const ratios = rates.get(name).map(({ ours, theirs }) => ours / theirs)
    return {
      name: `${name} (${unit})`,
      ours: median(rates.get(name).map(({ ours }) => ours)),
      theirs: median(rates.get(name).map(({ theirs }) => theirs)),
      ratio: median(ratios),
      ratioMin: Math.min(...ratios),
      ratioMax: Math.max(...ratios),
      goal,
    }
  })
  console.log(`${formatRows(rows, COLUMNS)}\n\n${formatRows(costs, COST_COLUMNS)}`)
  if (flags.quick) return 0
  const { rounds, seconds, keys } = flags
  recordRun({
    ...describeRun(),
    benchmark: 'embedded',
    rounds,
    seconds,
    keys,
    valueBytes: VALUE_BYTES,
    rows: rows.map(roundAll),
    costs: costs.map(roundAll),
  })
  return rows.every(({ ratio, goal }) => ratio >= goal) && costs.every(({ ours, oursMax }) => ours <= oursMax) ? 0 : 1
}

const COLUMNS = [
  ['', 'name'],
  ['ours/s', 'ours', 0],
  ['classic-level/s', 'theirs', 0],
  ['ratio', 'ratio', 2],
  ['min', 'ratioMin', 2],
  ['max', 'ratioMax', 2],
  ['goal', 'goal', 1],
]

const COST_COLUMNS = [
  ['', 'name'],
  ['ours', 'ours', 0],
  ['classic-level', 'theirs', 0],
  ['ratio', 'ratio', 2],
  ['goal: at most', 'oursMax', 0],
]

/** Returns units per second. */
async function rateOf(scenario, db, keys, seconds) {
  const pick = pickerOf(keys)
  const startedAt = performance.now()
  const endsAt = startedAt + seconds * 1_000
  let count = 0
  if (scenario.count !== undefined) {
    while (performance.now() < endsAt) count += await scenario.count(db)
  } else {
    const { run, per = 1 } = scenario
    const chain = async () => {
      while (performance.now() < endsAt) {
        await run(db, pick)
        count += per
      }
    }
    await Promise.all(Array.from({ length: scenario.chains }, chain))
  }
  return (count * 1_000) / (performance.now() - startedAt)
}

async function iterate(db) {
  let count = 0
  for await (const [key, value] of db.iterator()) count += key.length > 0 && value.length > 0 ? 1 : 0
  return count
}

async function iterateAll(db) {
  return (await db.iterator().all()).length
}

/** Picks random keys and values. */
function pickerOf(keys) {
  const values = Array.from({ length: VALUES }, (_, i) => Buffer.alloc(VALUE_BYTES, `${i}`))
  const oneOf = (items) => items[Math.floor(Math.random() * items.length)]
  const pick = { key: () => oneOf(keys), value: () => oneOf(values) }
  const operation = () => ({ type: 'put', key: pick.key(), value: pick.value() })
  return { ...pick, batch: () => Array.from({ length: BATCH }, operation) }
}

process.exitCode = await main()
