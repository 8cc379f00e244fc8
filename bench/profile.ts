import { LocalCluster, unbundledBin } from '../tools/local-cluster.js'
import { openGoClient } from './etcd/go-client.js'
import { Profiler } from './profile/profiler.js'
import { selfTimes } from './profile/self-times.js'
import { readFlags } from './support/flags.js'
import { clientLoad, dataSet, fillOverHttp, httpLoad, openConnectClient, startHttpClient } from './support/loads.js'
import { makeRunDirectory } from './support/run-directory.js'

/**
 * Records a CPU profile of each node under load. Prints the combined self times by package and by
 * function, in microseconds per request.
 * - Samples use wall-clock time, so on busy cores a system call includes other processes' time.
 * - The profile omits V8's helper threads, and understates garbage collection. Use `perf` for them.
 * - Most costs are per batch, so they depend on the number of operations in flight.
 */
const flags = readFlags('profile', {
  method: { help: 'the operation', oneOf: ['put', 'get', 'scan', 'batch', 'spread'], default: 'put' },
  connect: { help: 'use connect() instead of HTTP, which has only put and get', default: false },
  grpc: { help: "use etcd's Go client instead of HTTP", default: false },
  connections: { help: 'operations in flight', default: 64 },
  target: { help: 'nodes that get HTTP requests', oneOf: ['one', 'all'], default: 'one' },
  seconds: { help: 'length of the profile', default: 6, quick: 1 },
  warmup: { help: 'seconds of load before the profile', default: 20, quick: 0.5 },
  keys: { help: 'number of keys', default: 20_000, quick: 1_000 },
  top: { help: 'number of functions to print', default: 40 },
  node: { help: 'profile only this node', oneOf: ['0', '1', '2'] },
})
const { method, connections, target, seconds } = flags
if (!flags.connect && !['put', 'get'].includes(method)) throw new Error(`--method ${method} needs --connect`)
if (flags.connect && flags.grpc) throw new Error('give either --connect or --grpc')

async function main() {
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({
    directory,
    etcd: flags.grpc,
    bin: unbundledBin,
    runtimeFlags: ['--inspect=127.0.0.1:0'],
  })
  const { nodes } = cluster
  const data = dataSet(flags.keys)
  const httpClient = startHttpClient()
  const load =
    flags.connect || flags.grpc
      ? clientLoad({ operation: method, inFlight: connections })
      : httpLoad({ client: httpClient, method: method.toUpperCase(), connections, target, data })
  let client
  try {
    await cluster.start()
    if (flags.connect) client = await openConnectClient(nodes, data)
    else if (flags.grpc) client = await openGoClient(directory, [nodes[0].etcdUrl], data)
    else await fillOverHttp(cluster, data)
    const profilers = await Promise.all((flags.node === undefined ? nodes : [nodes[flags.node]]).map(Profiler.of))
    let profiles
    const onWindow = (edge) => {
      profiles = Promise.all(profilers.map((one) => (edge === 'opened' ? one.start() : one.stop())))
    }
    const figures = await load.run({ nodes, client }, { leadInSeconds: flags.warmup, seconds, onWindow })
    report(figures, await profiles)
    for (const one of profilers) one.close()
  } finally {
    httpClient.stop()
    client?.stop()
    await cluster.close()
  }
}

function report({ perSec, cpuMicros }, profiles) {
  const requests = perSec * seconds
  const { byPackage, byFunction, byCaller } = selfTimes(profiles)
  const perRequest = (micros) => (micros / requests).toFixed(2).padStart(8)
  console.log(`${perSec.toFixed(0)} req/s, ${cpuMicros.toFixed(0)} µs of CPU per request\n`)
  console.log('µs/req   package')
  for (const [name, micros] of byPackage) console.log(`${perRequest(micros)} ${name}`)
  console.log('\nµs/req   function')
  for (const [name, micros] of byFunction.slice(0, flags.top)) console.log(`${perRequest(micros)} ${name}`)
  console.log('\nµs/req   native function ← caller')
  for (const [name, micros] of byCaller.slice(0, flags.top)) console.log(`${perRequest(micros)} ${name}`)
}

await main()
