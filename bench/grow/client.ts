import { setTimeout as pause } from 'node:timers/promises'
import { ClassicLevel } from 'classic-level'
import { connect, open } from 'cordillera'
import { serveJobs } from '../support/job-process.js'
import { Latencies } from '../support/latencies.js'
import { valuePool } from '../support/values.js'
import { KEY_ORDERS } from './keys.js'

/** The application of the `grow` benchmark. It runs the same code against every store. */
const BATCH = 500
const BATCHES_IN_FLIGHT = 8
const IN_FLIGHT = 64
const SCAN_ENTRIES = 10_000
const PROBE_MS = 10
const SYNCED = { sync: true }

const connectTo = ({ addresses }) => connect(addresses, { valueEncoding: 'buffer' })
const OPENERS = {
  cluster: connectTo,
  node: connectTo,
  open: ({ path }) => open(path, { valueEncoding: 'buffer' }),
  'classic-level': ({ path }) => new ClassicLevel(path, { valueEncoding: 'buffer' }),
}

let db
let keyOf
let valueAt
/** All entries below this number have been written. */
let loaded = 0

serveJobs({
  prepare({ order, values }) {
    keyOf = KEY_ORDERS[order]
    valueAt = valuePool(values).valueAt
  },

  /** The store already has `entries`. Returns once it has served a request. */
  async open({ store, entries, ...place }) {
    db = OPENERS[store](place)
    await db.open()
    await (entries === 0 ? writeBatch(0, 1) : get(entries - 1))
    loaded = Math.max(1, entries)
  },

  close: () => db.close(),

  async load({ entries, rate }) {
    const [from, startedAt] = [loaded, performance.now()]
    const loadP99Ms = await probeDuring(loadUpTo(entries, rate || Number.POSITIVE_INFINITY))
    return { loadPerSec: ((entries - from) * 1_000) / (performance.now() - startedAt), loadP99Ms }
  },

  rest: ({ seconds }) => probeDuring(pause(seconds * 1_000)),
  get: ({ seconds }) => repeat(seconds, IN_FLIGHT, get),
  put: ({ seconds }) => repeat(seconds, IN_FLIGHT, put),
  scan: ({ seconds }) => repeat(seconds, 1, scan),
})

async function loadUpTo(entries, perSec) {
  const [first, startedAt] = [loaded, performance.now()]
  let next = loaded
  const writing = new Set()
  const chain = async () => {
    while (next < entries) {
      const from = next
      next = Math.min(entries, from + BATCH)
      writing.add(from)
      const earlyMs = startedAt + ((from - first) * 1_000) / perSec - performance.now()
      if (earlyMs > 0) await pause(earlyMs)
      await writeBatch(from, Math.min(entries, from + BATCH))
      writing.delete(from)
      loaded = Math.min(next, ...writing)
    }
  }
  await Promise.all(Array.from({ length: BATCHES_IN_FLIGHT }, chain))
}

function writeBatch(from, to) {
  const operations = []
  for (let i = from; i < to; i++) operations.push({ type: 'put', key: keyOf(i), value: valueAt(i) })
  return db.batch(operations, SYNCED)
}

/** Returns the p99 of gets at a steady rate. A slow get does not delay the next one. */
async function probeDuring(work) {
  const latencies = new Latencies()
  const running = new Set()
  const timer = setInterval(() => {
    const probe = timed(get, latencies).then(() => running.delete(probe))
    running.add(probe)
  }, PROBE_MS)
  await work.finally(() => clearInterval(timer))
  await Promise.all(running)
  return latencies.percentile(99)
}

/** `operation` resolves to the number of entries that it has read or written. */
async function repeat(seconds, chains, operation) {
  const latencies = new Latencies()
  const startedAt = performance.now()
  let total = 0
  const chain = async () => {
    while (performance.now() < startedAt + seconds * 1_000) {
      const count = await timed(operation, latencies)
      total += count
    }
  }
  await Promise.all(Array.from({ length: chains }, chain))
  return { perSec: (total * 1_000) / (performance.now() - startedAt), p99Ms: latencies.percentile(99) }
}

async function timed(operation, latencies) {
  const startedAt = performance.now()
  const count = await operation(Math.floor(Math.random() * loaded))
  latencies.record(performance.now() - startedAt)
  return count
}

async function get(i) {
  const value = await db.get(keyOf(i))
  if (!value?.equals(valueAt(i))) throw new Error(`the value of ${keyOf(i)} is missing or wrong`)
  return 1
}

async function put(i) {
  await db.put(keyOf(i), valueAt(i), SYNCED)
  return 1
}

async function scan(i) {
  return (await db.iterator({ gte: keyOf(i), limit: SCAN_ENTRIES }).all()).length
}
