import { existsSync } from 'node:fs'
import { Agent, request } from 'node:http'
import { setTimeout as pause } from 'node:timers/promises'
import { bin, LocalCluster } from '../tools/local-cluster.mjs'
import { readFlags } from './support/flags.mjs'
import { KEY_KINDS, VALUE_BYTES } from './support/keys.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { Zipf } from './support/zipf.mjs'

/**
 * Checks that placement balances a skewed (Zipf) load, and does so again after the hotspot moves.
 * Exits with 1 unless all of these hold:
 * - No request fails.
 * - Each node's load is within 10 % of the mean, unless one range alone exceeds a node's share.
 * - No leader or replica moves once the time for balancing is over.
 */
const flags = readFlags('balance', {
  seconds: { help: 'time to balance, and then to observe', default: 60 },
  keys: { help: 'number of keys', default: 1_000_000 },
  exponent: { help: 'Zipf exponent', default: 0.99 },
  connections: { help: 'number of connections', default: 64 },
})

const SPREAD_MAX = 0.1
const SAMPLE_MS = 1_000

async function main() {
  if (!existsSync(bin)) {
    console.error('The packages are not built. Run `npm run build`.')
    return 1
  }
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory, initialRanges: 16 })
  const load = new ZipfLoad(cluster.nodes.map(({ url }) => url))
  try {
    await cluster.start()
    load.start()
    const phases = []
    for (const [name, salt] of Object.entries({ zipf: 0, hotspot: 1 })) {
      load.salt = salt
      await pause(flags.seconds * 1_000)
      const before = await movesOf(cluster.nodes[0])
      const shares = await measureShares(cluster.nodes, flags.seconds)
      const moves = (await movesOf(cluster.nodes[0])).filter(({ operatorId }) =>
        before.every((one) => one.operatorId !== operatorId),
      )
      phases.push(describe(name, before.length, shares, moves))
    }
    const failures = await load.stop()
    const { seconds, keys, exponent, connections } = flags
    const chosen = { seconds, keys, exponent, connections }
    const line = { ...describeRun(), benchmark: 'balance', ...chosen, failures, requests: load.requests, phases }
    console.log(JSON.stringify(line, null, 1))
    const isBroken = failures > 0 || phases.some(({ balanced, still }) => !balanced || !still)
    recordRun(line)
    return isBroken ? 1 : 0
  } finally {
    await load.stop()
    await cluster.close()
  }
}

function describe(name, movesBefore, { nodes, hottestRange, total }, moves) {
  const shares = nodes.map((perSec) => perSec / total)
  const spread = Math.max(...shares.map((share) => Math.abs(share * nodes.length - 1)))
  const isExplained = hottestRange / total > (1 / nodes.length) * (1 + SPREAD_MAX)
  return {
    phase: name,
    requestsPerSec: Math.round(total),
    shares: shares.map((share) => Number(share.toFixed(3))),
    hottestRange: Number((hottestRange / total).toFixed(3)),
    spread: Number(spread.toFixed(3)),
    balanced: spread <= SPREAD_MAX || isExplained,
    movesBefore,
    still: moves.length === 0,
    moves: moves.map(({ kind, reason }) => `${kind}: ${reason}`),
  }
}

/** Returns the mean requests per second of each node's leaders. */
async function measureShares(nodes, seconds) {
  const sums = nodes.map(() => 0)
  let samples = 0
  let hottest = 0
  for (const endsAt = performance.now() + seconds * 1_000; performance.now() < endsAt; samples++) {
    const { ranges } = await nodes[0].json('/v1/admin/ranges?limit=10000')
    const loads = ranges.map(({ readsPerSec, writesPerSec }) => readsPerSec + writesPerSec)
    for (const [i, { leader, rangeId }] of ranges.entries())
      if (leader !== null && rangeId !== 1) sums[leader - 1] += loads[i]
    hottest += Math.max(...loads)
    await pause(SAMPLE_MS)
  }
  const means = sums.map((sum) => sum / samples)
  return { nodes: means, total: means.reduce((a, b) => a + b), hottestRange: hottest / samples }
}

/** Returns the operators that placement started on its own. */
async function movesOf(node) {
  const { operators } = await node.json('/v1/admin/operators')
  return operators.filter(({ reason }) => reason !== 'by command')
}

/** A closed loop of alternating writes and reads, spread evenly over the nodes. */
class ZipfLoad {
  salt = 0
  requests = 0
  #failures = 0
  #urls
  #agent = new Agent({ keepAlive: true, maxSockets: Number.POSITIVE_INFINITY })
  #isStopped = false
  #running = Promise.resolve([])
  #ranks

  constructor(urls) {
    this.#urls = urls
    this.#ranks = new Zipf(flags.keys, flags.exponent)
  }

  start() {
    this.#running = Promise.all(Array.from({ length: flags.connections }, (_, i) => this.#run(i)))
  }

  async stop() {
    this.#isStopped = true
    await this.#running
    this.#agent.destroy()
    return this.#failures
  }

  async #run(i) {
    const value = Buffer.alloc(VALUE_BYTES, 'v')
    const base = new URL(this.#urls[i % this.#urls.length])
    for (let n = 0; !this.#isStopped; n++) {
      const path = `/v1/kv/${KEY_KINDS.even(`${this.salt}-${this.#ranks.draw()}`)}`
      const isWrite = n % 2 === 0
      const status = await this.#send(base, path, isWrite ? value : undefined).catch(() => 0)
      this.requests++
      if (status !== (isWrite ? 204 : 200) && (isWrite || status !== 404)) this.#failures++
    }
  }

  #send({ hostname, port }, path, body) {
    return new Promise((resolve, reject) => {
      const method = body === undefined ? 'GET' : 'PUT'
      const sent = request({ hostname, port, path, method, agent: this.#agent }, (answer) => {
        answer.resume()
        answer.on('end', () => resolve(answer.statusCode))
      })
      sent.on('error', reject)
      sent.end(body)
    })
  }
}

process.exitCode = await main()
