import autocannon from 'autocannon'
import { dealRequests, VALUE_BYTES } from './keys.mjs'
import { Latencies } from './latencies.mjs'

/**
 * The HTTP load generator. Each measurement forks a new one, so that it is equally warm for every
 * target.
 *
 * It receives one job, sends `opened` and `closed` around the measurement window, and replies with
 * the results. Errors are counted during the warm-up too.
 */
process.once('message', async (/** @type {any} */ job) => {
  try {
    process.send({ kind: 'done', result: await (job.once ? requestEachOnce(job) : measure(job)) })
  } catch (error) {
    process.send({ kind: 'failed', detail: error.stack })
  }
  process.disconnect()
})

async function requestEachOnce(job) {
  const outcome = await autocannon({ ...options(job), amount: job.keys })
  return { errors: failures(outcome, 0), requests: outcome['2xx'] }
}

async function measure(job) {
  const latencies = new Latencies()
  let isOpen = false
  let short = 0
  const load = autocannon({ ...options(job), duration: 3600, sampleInt: 100 })
  load.on('response', (_client, status, bytes, ms) => {
    if (job.method === 'GET' && status === 200 && bytes < VALUE_BYTES) short++
    if (isOpen) latencies.record(ms)
  })
  await new Promise((resolve) => load.on('start', resolve))
  await pause(job.warmupSeconds)
  process.send({ kind: 'opened' })
  isOpen = true
  const startMs = performance.now()
  const cpu = process.cpuUsage()
  await pause(job.seconds)
  isOpen = false
  const seconds = (performance.now() - startMs) / 1000
  const { user, system } = process.cpuUsage(cpu)
  process.send({ kind: 'closed' })
  load.stop()
  return {
    seconds,
    requests: latencies.count,
    p50Ms: latencies.percentile(50),
    p99Ms: latencies.percentile(99),
    clientCpuSeconds: (user + system) / 1e6,
    errors: failures(await load, short),
  }
}

function options({ urls, method, kind, keys, connections, keyspace, api }) {
  const shares = dealRequests({ method, kind, keys, connections, keyspace, api })
  return {
    url: urls,
    connections,
    timeout: 10,
    setupClient: (client) => client.setRequests(shares.shift()),
  }
}

function failures({ errors, timeouts, non2xx, statusCodeStats }, short) {
  if (errors + timeouts + non2xx + short === 0) return {}
  return { errors, timeouts, non2xx, short, statuses: statusCodeStats }
}

const pause = (seconds) => new Promise((resolve) => setTimeout(resolve, seconds * 1000))
