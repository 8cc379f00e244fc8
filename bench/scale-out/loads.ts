import { randomBytes } from 'node:crypto'
import { setTimeout as pause } from 'node:timers/promises'
import autocannon from 'autocannon'
import { keyAt, keyChooser } from './key-choice.js'

/**
 * Closed-loop loads. Each reports its requests to a meter, and returns a function that stops it.
 * A `store` has `put(key, value)` and `get(key)`.
 */
const NOISE_BYTES = 8 * 2 ** 20
const PRELOAD_IN_FLIGHT = 32
const PAUSE_AFTER_FAILURE_MS = 100
/** Longer than a node's own deadline, so that the node's error is the one that counts. */
const HTTP_TIMEOUT_SECONDS = 35

export async function preload(plan, store, inFlight = PRELOAD_IN_FLIGHT) {
  const nextValue = valueChooser(plan)
  let next = 0
  const chain = async () => {
    while (next < plan.keyCount) await store.put(keyAt(next++, plan.keyCount), nextValue())
  }
  await Promise.all(Array.from({ length: inFlight }, chain))
}

/** Stopping this load waits for the requests in flight. */
export function startClientLoad(plan, store, meter) {
  const [nextKey, nextValue] = [keyChooser(plan), valueChooser(plan)]
  const put = () => store.put(nextKey(), nextValue())
  const get = async () => {
    if ((await store.get(nextKey()))?.length !== plan.valueBytes) throw new Error('A value is missing or truncated.')
  }
  const send = plan.operation === 'put' ? put : get
  let isStopped = false
  const chain = async () => {
    while (!isStopped) {
      const startMs = performance.now()
      try {
        await send()
        meter.onSuccess(performance.now() - startMs)
      } catch (error) {
        meter.onFailure(error.code ?? error.message)
        await pause(PAUSE_AFTER_FAILURE_MS)
      }
    }
  }
  const chains = Array.from({ length: plan.inFlight }, chain)
  return async () => {
    isStopped = true
    await Promise.all(chains)
  }
}

/**
 * autocannon deals its connections to the URLs in turn. Stopping it drops the requests in flight.
 */
export function startHttpLoad(plan, urls, meter) {
  const [nextKey, nextValue] = [keyChooser(plan), valueChooser(plan)]
  const setupRequest = (request) => ({
    ...request,
    path: `/v1/kv/${nextKey()}`,
    body: plan.operation === 'put' ? nextValue() : undefined,
  })
  const load = autocannon({
    url: urls,
    connections: plan.inFlight,
    duration: 86_400,
    timeout: HTTP_TIMEOUT_SECONDS,
    // autocannon stops at its next sample.
    sampleInt: 100,
    requests: [{ method: plan.operation.toUpperCase(), setupRequest }],
  })
  load.on('response', (_client, status, _bytes, ms) =>
    status < 300 ? meter.onSuccess(ms) : meter.onFailure(`HTTP ${status}`),
  )
  load.on('reqError', (error) => meter.onFailure(error.code ?? error.message))
  return async () => {
    load.stop()
    await load
  }
}

/** The values do not compress. */
function valueChooser({ valueBytes }) {
  const noise = randomBytes(NOISE_BYTES + valueBytes)
  return () => {
    const at = Math.floor(Math.random() * NOISE_BYTES)
    return noise.subarray(at, at + valueBytes)
  }
}
