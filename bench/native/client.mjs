import { serveJobs } from '../support/job-process.mjs'
import { KEY_KINDS, VALUE_BYTES } from '../support/keys.mjs'
import { Latencies } from '../support/latencies.mjs'

/**
 * The load generator for `connect()`. Like a real application it lives for the whole run, so it
 * stays warm between measurements.
 */
const VALUES = Array.from({ length: 1024 }, (_, i) => Buffer.alloc(VALUE_BYTES, `${i} `))
const BATCH = 100
const SCAN = 50

let db
let keys

const OPERATIONS = {
  put: { counts: 1, run: () => db.put(anyOf(keys), anyOf(VALUES)) },
  get: { counts: 1, run: readOne },
  scan: { counts: 1, run: () => db.iterator({ gte: anyOf(keys), limit: SCAN }).all() },
  /** Adjacent keys, as in a bulk load. Most of these batches touch one range. */
  batch: { counts: BATCH, run: () => db.batch(neighbours().map(putOf)) },
  /** Random keys from all ranges. */
  spread: { counts: BATCH, run: () => db.batch(Array.from({ length: BATCH }, () => putOf(anyOf(keys)))) },
}

serveJobs({
  async open({ addresses, count, library = 'cordillera' }) {
    const { connect } = await import(library)
    db = connect(addresses, { valueEncoding: 'buffer' })
    keys = Array.from({ length: count }, (_, i) => KEY_KINDS.even(i)).sort()
    for (let at = 0; at < count; at += 1_000) {
      await db.batch(keys.slice(at, at + 1_000).map((key) => ({ type: 'put', key, value: anyOf(VALUES) })))
    }
  },

  /** Keeps `chains` operations in flight. */
  async measure({ operation, chains, seconds, warmupSeconds }) {
    const { run, counts } = OPERATIONS[operation]
    const opensAt = performance.now() + warmupSeconds * 1_000
    const closesAt = opensAt + seconds * 1_000
    const latencies = new Latencies()
    let cpu
    const chain = async () => {
      for (;;) {
        const startedAt = performance.now()
        if (startedAt >= closesAt) return
        if (startedAt >= opensAt) cpu ??= process.cpuUsage()
        await run()
        const endedAt = performance.now()
        if (endedAt >= opensAt && endedAt < closesAt) latencies.record(endedAt - startedAt)
      }
    }
    await Promise.all(Array.from({ length: chains }, chain))
    const { user, system } = process.cpuUsage(cpu)
    const count = latencies.count * counts
    return {
      perSecond: count / seconds,
      p50Ms: latencies.percentile(50),
      p99Ms: latencies.percentile(99),
      clientCpuMicros: (user + system) / count,
    }
  },
})

async function readOne() {
  const value = await db.get(anyOf(keys))
  if (value?.length !== VALUE_BYTES) throw new Error('a value is missing or truncated')
}

function neighbours() {
  const from = Math.floor(Math.random() * (keys.length - BATCH))
  return keys.slice(from, from + BATCH)
}

function putOf(key) {
  return { type: 'put', key, value: anyOf(VALUES) }
}

function anyOf(items) {
  return items[Math.floor(Math.random() * items.length)]
}
