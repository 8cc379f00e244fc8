import { fork } from 'node:child_process'
import { cpus } from 'node:os'
import { fileURLToPath } from 'node:url'

const LOAD = fileURLToPath(new URL('load.mjs', import.meta.url))

/**
 * Runs one load, and reads the servers' counters at both ends of the measurement window.
 *
 * @param job see `load.mjs`
 * @param servers objects with `cpuSeconds()` and, optionally, `metrics()`
 * @param onWindow called with `opened`, then with `closed`
 */
export async function measure(job, servers, onWindow = (_kind) => {}) {
  let before
  let after
  const result = await runLoad(job, (kind) => {
    onWindow(kind)
    const counters = readCounters(servers)
    if (kind === 'opened') before = counters
    else after = counters
  })
  return figuresOf(job, result, await before, await after)
}

/** Writes every key once. Throws if a write fails. */
export async function fill(job) {
  const { errors, requests } = await runLoad({ ...job, method: 'PUT', once: true }, () => {})
  if (requests === job.keys && Object.keys(errors).length === 0) return
  throw new Error(`only ${requests} of ${job.keys} keys were written: ${JSON.stringify(errors)}`)
}

function runLoad(job, onWindow) {
  return new Promise((resolve, reject) => {
    const child = fork(LOAD)
    child.on('message', (/** @type {any} */ { kind, result, detail }) => {
      if (kind === 'done') resolve(result)
      else if (kind === 'failed') reject(new Error(detail))
      else onWindow(kind)
    })
    child.once('error', reject)
    child.once('exit', (code) => reject(new Error(`the load generator exited with ${code}`)))
    child.send(job)
  })
}

async function readCounters(servers) {
  const machine = readMachine()
  const cpuSeconds = servers.reduce((sum, server) => sum + server.cpuSeconds(), 0)
  const logs = await Promise.all(servers.filter((server) => server.metrics !== undefined).map((one) => one.metrics()))
  const total = (name) => logs.reduce((sum, metrics) => sum + (metrics.get(name) ?? Number.NaN), 0)
  return {
    machine,
    cpuSeconds,
    nodes: logs.length,
    syncs: total('cordillera_log_fsync_total'),
    entries: total('cordillera_log_entries_total'),
    frames: total('cordillera_peer_frames_sent_total'),
  }
}

/** Returns the idle and total milliseconds of all cores since boot. */
function readMachine() {
  const times = cpus().map(({ times }) => times)
  const idle = times.reduce((sum, core) => sum + core.idle, 0)
  return { idle, all: times.reduce((sum, core) => sum + core.user + core.nice + core.sys + core.irq + core.idle, 0) }
}

function figuresOf({ method }, result, before, after) {
  const { requests, seconds, p50Ms, p99Ms, clientCpuSeconds, errors } = result
  const figures = {
    requestsPerSec: requests / seconds,
    p50Ms,
    p99Ms,
    cpuMicrosPerRequest: ((after.cpuSeconds - before.cpuSeconds) / requests) * 1e6,
    clientCpuMicrosPerRequest: (clientCpuSeconds / requests) * 1e6,
    idleShare: (after.machine.idle - before.machine.idle) / (after.machine.all - before.machine.all),
    errors,
  }
  if (after.nodes === 0) return figures
  const framesPerRequest = (after.frames - before.frames) / requests
  if (method !== 'PUT') return { ...figures, framesPerRequest }
  const syncs = after.syncs - before.syncs
  return {
    ...figures,
    framesPerRequest,
    entriesPerSync: (after.entries - before.entries) / syncs,
    writesPerSync: (requests * after.nodes) / syncs,
  }
}
