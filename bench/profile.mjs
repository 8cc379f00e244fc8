import { rmSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { LocalCluster } from '../tools/local-cluster.mjs'
import { fill, measure } from './measure.mjs'
import { NativeClient } from './native/native-client.mjs'
import { Profiler } from './profile/profiler.mjs'
import { selfTimes } from './profile/self-times.mjs'
import { DATA_PATH, makeRunDirectory } from './run-record.mjs'

/**
 * Records a CPU profile of each node under load. Prints the combined self times by package and by
 * function, in microseconds per request.
 */
const HELP = `npm run bench -- profile [options]
  --method put|get     the load (put)
  --connections N      (64)
  --target one|all     all requests to the first node, or spread over the three (one)
  --native             through connect() instead of HTTP, with as many operations under way; also --method scan, batch and spread
  --seconds N          how long is sampled (6), after a warm-up of 4
  --keys N             how many (20000)
  --top N              functions that are printed (40)
  --node N             only this node's profile (0 is the target), instead of all three
  --data DIR           where the cluster keeps its data (bench/.data)`

const WARMUP_SECONDS = 4

const { values: flags } = parseArgs({
  options: {
    method: { type: 'string', default: 'put' },
    connections: { type: 'string', default: '64' },
    target: { type: 'string', default: 'one' },
    seconds: { type: 'string', default: '6' },
    keys: { type: 'string', default: '20000' },
    top: { type: 'string', default: '40' },
    node: { type: 'string' },
    native: { type: 'boolean', default: false },
    data: { type: 'string', default: DATA_PATH },
    help: { type: 'boolean', default: false },
  },
})

async function main() {
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory, runtimeFlags: ['--inspect=127.0.0.1:0'] })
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
    rmSync(directory, { recursive: true, force: true })
  }
}

/** Writes all keys and returns a function that runs the measurement. */
async function httpLoad(cluster) {
  const job = {
    method: flags.method.toUpperCase(),
    connections: Number(flags.connections),
    keys: Number(flags.keys),
    kind: 'hex',
    seconds: Number(flags.seconds),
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
    count: Number(flags.keys),
  })
  const job = { kind: 'measure', operation: flags.method, chains: Number(flags.connections), warmupSeconds: 0 }
  await client.do({ ...job, seconds: WARMUP_SECONDS })
  return async (onWindow) => {
    onWindow('opened')
    const { perSecond, cpuMicros } = await client.measure({ ...job, seconds: Number(flags.seconds) }, cluster.nodes)
    onWindow('closed')
    client.stop()
    return { perSecond, cpuMicros }
  }
}

function report({ perSecond, cpuMicros }, profiles) {
  const requests = perSecond * Number(flags.seconds)
  const { byPackage, byFunction, byCaller } = selfTimes(profiles)
  const perRequest = (micros) => (micros / requests).toFixed(2).padStart(8)
  console.log(`${perSecond.toFixed(0)} req/s, ${cpuMicros.toFixed(0)} µs of CPU a request\n`)
  console.log('µs/req   package')
  for (const [name, micros] of byPackage) console.log(`${perRequest(micros)} ${name}`)
  console.log('\nµs/req   function')
  for (const [name, micros] of byFunction.slice(0, Number(flags.top))) console.log(`${perRequest(micros)} ${name}`)
  console.log('\nµs/req   native function ← for whom')
  for (const [name, micros] of byCaller.slice(0, Number(flags.top))) console.log(`${perRequest(micros)} ${name}`)
}

if (flags.help) console.log(HELP)
else await main()
