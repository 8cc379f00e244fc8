import { LocalCluster, unbundledBin } from '../tools/local-cluster.mjs'
import { NativeClient } from './native/native-client.mjs'
import { Profiler } from './profile/profiler.mjs'
import { selfTimes } from './profile/self-times.mjs'
import { readFlags } from './support/flags.mjs'
import { fill, measure } from './support/measure.mjs'
import { makeRunDirectory } from './support/run-record.mjs'

/**
 * Records a CPU profile of each node under load. Prints the combined self times by package and by
 * function, in microseconds per request.
 */
const flags = readFlags('profile', {
  method: { help: 'put or get; with --native also scan, batch, spread', default: 'put' },
  connections: { help: 'operations in flight', default: 64 },
  target: { help: 'send to "one" node or to "all"', default: 'one' },
  native: { help: 'use connect() instead of HTTP', default: false },
  seconds: { help: 'length of the profile', default: 6 },
  keys: { help: 'number of keys', default: 20_000 },
  top: { help: 'number of functions to print', default: 40 },
  node: { help: 'profile only this node (0 is the target)' },
})

const WARMUP_SECONDS = 4

async function main() {
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory, bin: unbundledBin, runtimeFlags: ['--inspect=127.0.0.1:0'] })
  try {
    await cluster.start()
    const nodes = flags.node === undefined ? cluster.nodes : cluster.nodes.slice(Number(flags.node)).slice(0, 1)
    const load = await (flags.native ? nativeLoad(cluster) : httpLoad(cluster))
    const profilers = await Promise.all(nodes.map(Profiler.of))
    /** @type {Promise<unknown[]> | undefined} */
    let profiles
    const figures = await load((/** @type {string} */ kind) => {
      if (kind === 'opened') for (const one of profilers) one.start()
      else profiles = Promise.all(profilers.map((one) => one.stop()))
    })
    report(figures, await profiles)
    for (const one of profilers) one.close()
  } finally {
    await cluster.close()
  }
}

/** Writes all keys and returns a function that runs the measurement. */
async function httpLoad(cluster) {
  const job = {
    method: flags.method.toUpperCase(),
    connections: flags.connections,
    keys: flags.keys,
    kind: 'hex',
    seconds: flags.seconds,
    warmupSeconds: WARMUP_SECONDS,
    urls: (flags.target === 'one' ? cluster.nodes.slice(0, 1) : cluster.nodes).map(({ url }) => url),
  }
  await fill({ ...job, urls: cluster.nodes.map(({ url }) => url), connections: 64 })
  return async (onWindow) => {
    const { requestsPerSec, cpuMicrosPerRequest } = await measure(job, cluster.nodes, onWindow)
    return { perSecond: requestsPerSec, cpuMicros: cpuMicrosPerRequest }
  }
}

async function nativeLoad(cluster) {
  const client = new NativeClient()
  await client.do({
    kind: 'open',
    addresses: cluster.nodes.map((node) => node.peerAddress),
    count: flags.keys,
  })
  const job = { kind: 'measure', operation: flags.method, chains: flags.connections, warmupSeconds: 0 }
  await client.do({ ...job, seconds: WARMUP_SECONDS })
  return async (onWindow) => {
    onWindow('opened')
    const { perSecond, cpuMicros } = await client.measure({ ...job, seconds: flags.seconds }, cluster.nodes)
    onWindow('closed')
    client.stop()
    return { perSecond, cpuMicros }
  }
}

function report({ perSecond, cpuMicros }, profiles) {
  const requests = perSecond * flags.seconds
  const { byPackage, byFunction, byCaller } = selfTimes(profiles)
  const perRequest = (micros) => (micros / requests).toFixed(2).padStart(8)
  console.log(`${perSecond.toFixed(0)} req/s, ${cpuMicros.toFixed(0)} µs of CPU per request\n`)
  console.log('µs/req   package')
  for (const [name, micros] of byPackage) console.log(`${perRequest(micros)} ${name}`)
  console.log('\nµs/req   function')
  for (const [name, micros] of byFunction.slice(0, flags.top)) console.log(`${perRequest(micros)} ${name}`)
  console.log('\nµs/req   native function ← caller')
  for (const [name, micros] of byCaller.slice(0, flags.top)) console.log(`${perRequest(micros)} ${name}`)
}

await main()
