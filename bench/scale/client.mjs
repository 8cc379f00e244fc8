import { setTimeout as pause } from 'node:timers/promises'
import autocannon from 'autocannon'
import { connect } from 'cordillera'
import { serveJobs } from '../support/job-process.mjs'
import { anyOf, KEY_KINDS, VALUE_BYTES } from '../support/keys.mjs'
import { Latencies } from '../support/latencies.mjs'

/**
 * The load generator of `scale.mjs`. A load runs until the next one starts, so that the cluster
 * stays busy between samples.
 */
const VALUES = Array.from({ length: 256 }, (_, i) => Buffer.alloc(VALUE_BYTES, `${i} `))
const READ_SHARE = 0.95
/** Autocannon builds its requests ahead of time, and each connection cycles through its own. */
const REQUESTS_PER_CONNECTION = 200

let store
let keys
let stopLoad = async () => {}
let window = newWindow()

function openStore(addresses) {
  const db = connect(addresses, { valueEncoding: 'buffer' })
  return {
    get: (key) => db.get(key),
    put: (key, value) => db.put(key, value),
    swap: (a, b) =>
      db.transaction(async (tx) => {
        const [first, second] = await tx.getMany([a, b])
        await Promise.all([tx.put(a, second), tx.put(b, first)])
      }),
    close: () => db.close(),
  }
}

/** The same calls as HTTP requests. Autocannon cannot use an answer, so `swap` only writes. */
const REQUESTS = {
  get: (key) => ({ method: 'GET', path: `/v1/kv/${key}` }),
  put: (key, body) => ({ method: 'PUT', path: `/v1/kv/${key}`, body }),
  swap: (...both) => post('/v1/batch', { ops: both.map((key) => ({ op: 'put', key, value: `${anyOf(VALUES)}` })) }),
}

const WORKLOADS = {
  put: (calls) => calls.put(anyOf(keys), anyOf(VALUES)),
  read: (calls) => (Math.random() < READ_SHARE ? calls.get(anyOf(keys)) : WORKLOADS.put(calls)),
  transaction: (calls) => {
    const [a, b] = [anyOf(keys), anyOf(keys)]
    return a === b ? WORKLOADS.transaction(calls) : calls.swap(a, b)
  },
}

serveJobs({
  open({ addresses }) {
    store = openStore(addresses)
  },

  async close() {
    await stopLoad()
    await store.close()
  },

  /** Writes each key once. */
  async fill({ prefix, count }) {
    await stopLoad()
    keys = Array.from({ length: count }, (_, i) => prefix + KEY_KINDS.hex(i).slice(0, 16))
    for (let at = 0; at < count; at += 1_000) {
      await Promise.all(keys.slice(at, at + 1_000).map((key) => store.put(key, anyOf(VALUES))))
    }
  },

  async start({ via, ...load }) {
    await stopLoad()
    stopLoad = (via === 'http' ? startRequests : startCalls)(/** @type {any} */ (load))
  },

  stop: () => stopLoad(),

  /** Returns the figures since the last sample. */
  sample() {
    const { latencies, errors, startedAt, cpu } = window
    const seconds = (performance.now() - startedAt) / 1_000
    const { user, system } = process.cpuUsage(cpu)
    window = newWindow()
    const clientCores = (user + system) / 1e6 / seconds
    return { seconds, operations: latencies.count, p99Ms: latencies.percentile(99), errors, clientCores }
  },
})

function newWindow() {
  return { latencies: new Latencies(), errors: {}, startedAt: performance.now(), cpu: process.cpuUsage() }
}

function countError(name) {
  window.errors[name] = (window.errors[name] ?? 0) + 1
}

function startCalls({ workload, inFlight }) {
  const run = WORKLOADS[workload]
  let isStopped = false
  const chains = Array.from({ length: inFlight }, async () => {
    while (!isStopped) {
      const startedAt = performance.now()
      try {
        await run(store)
        window.latencies.record(performance.now() - startedAt)
      } catch (error) {
        countError(error.code ?? error.name)
        await pause(100)
      }
    }
  })
  return async () => {
    isStopped = true
    await Promise.all(chains)
  }
}

function startRequests({ urls, workload, inFlight }) {
  const next = () => WORKLOADS[workload](REQUESTS)
  const load = autocannon({
    url: urls,
    connections: inFlight,
    duration: 86_400,
    sampleInt: 200,
    timeout: 30,
    setupClient: (client) => client.setRequests(Array.from({ length: REQUESTS_PER_CONNECTION }, next)),
  })
  load.on('response', (_client, status, _bytes, ms) =>
    status < 300 ? window.latencies.record(ms) : countError(status),
  )
  load.on('reqError', (error) => countError(error.code ?? error.message))
  const done = Promise.resolve(load)
  return async () => {
    load.stop()
    await done
  }
}

function post(path, body) {
  return { method: 'POST', path, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
}
