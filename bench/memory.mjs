import { setTimeout as pause } from 'node:timers/promises'
import { LocalCluster } from '../tools/local-cluster.mjs'
import { lateGrowth } from './laggard/claims.mjs'
import { NativeClient } from './native/native-client.mjs'
import { atMost, exitCodeOf, printClaims, verdictsOf } from './support/claims.mjs'
import { readFlags } from './support/flags.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'

/**
 * Overwrites the same keys millions of times. Exits with 1 if a node's memory keeps growing or its
 * log exceeds the bound.
 */
const flags = readFlags('memory', {
  puts: { help: 'number of puts', default: 10_000_000 },
  keys: { help: 'number of keys', default: 100_000 },
  down: { help: 'keep one of the three nodes stopped', default: false },
})

const options = { puts: flags.puts, keys: flags.keys, down: flags.down }
const CHAINS = 1_000
const WINDOW_SECONDS = 10
const SAMPLE_MS = 1_000
const MIB = 1024 * 1024
const SEGMENT_MIB = 64
/** Covers the 16 MiB per range that are retained for a dead node, plus unflushed entries. */
const LOG_MIB_MAX = 1_024

async function main() {
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory, initialRanges: 16 })
  const client = new NativeClient()
  try {
    await cluster.start()
    const nodes = options.down ? cluster.nodes.slice(0, 2) : cluster.nodes
    await client.do({ kind: 'open', addresses: nodes.map((node) => node.peerAddress), count: options.keys })
    if (options.down) await cluster.nodes[2].stop()
    const sampler = new Sampler(nodes)
    const startMs = performance.now()
    let puts = 0
    while (puts < options.puts) {
      const job = { operation: 'put', chains: CHAINS, seconds: WINDOW_SECONDS, warmupSeconds: 0 }
      puts += (await client.measure(job, nodes)).perSecond * WINDOW_SECONDS
      console.log(`${Math.round(puts)} puts, ${sampler.latest()}`)
    }
    const seconds = (performance.now() - startMs) / 1_000
    return report({ puts: Math.round(puts), perSecond: Math.round(puts / seconds), nodes: await sampler.stop() })
  } finally {
    client.stop()
    await cluster.close()
  }
}

/** Samples the memory and log size of every node. */
class Sampler {
  #series
  #isStopped = false
  #running

  constructor(nodes) {
    this.#series = nodes.map(() => ({ rssMiB: [], logMiB: [] }))
    this.#running = this.#run(nodes)
    this.#running.catch(() => {}) // stop() reports the error.
  }

  latest() {
    return this.#series.map(({ rssMiB, logMiB }) => `${rssMiB.at(-1)} MiB (log ${logMiB.at(-1)})`).join(', ')
  }

  async stop() {
    this.#isStopped = true
    await this.#running
    return this.#series
  }

  async #run(nodes) {
    while (!this.#isStopped) {
      const all = await Promise.all(nodes.map((node) => node.metrics()))
      for (const [i, metrics] of all.entries()) {
        this.#series[i].rssMiB.push(Math.round(metrics.get('process_resident_memory_bytes') / MIB))
        this.#series[i].logMiB.push(metrics.get('cordillera_log_segments') * SEGMENT_MIB)
      }
      await pause(SAMPLE_MS)
    }
  }
}

function report({ nodes, ...run }) {
  const rows = nodes.map(({ rssMiB, logMiB }) => ({
    rssMaxMiB: Math.max(...rssMiB),
    rssLater: lateGrowth(rssMiB),
    logMaxMiB: Math.max(...logMiB),
  }))
  const growth = rows.map(({ rssLater }) => rssLater)
  const claims = [
    atMost(
      'memory',
      growth.includes(undefined) ? undefined : Math.max(...growth),
      1.1,
      'times the RSS of the middle third',
    ),
    atMost('log', Math.max(...rows.map(({ logMaxMiB }) => logMaxMiB)), LOG_MIB_MAX, 'MiB peak log size'),
  ]
  console.log(run, rows)
  printClaims(claims)
  recordRun({ ...describeRun(), benchmark: 'memory', ...options, ...run, nodes: rows, claims: verdictsOf(claims) })
  return exitCodeOf(claims)
}

process.exitCode = await main()
