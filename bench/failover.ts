import { setTimeout as pause } from 'node:timers/promises'
import type { RangesPage } from '@cordillera/api'
import { keyAtFraction } from '@cordillera/ranges'
import { LocalCluster, type NodeProcess } from '../tools/local-cluster.ts'
import { readFlags } from './support/flags.ts'
import { httpSender } from './support/http-sender.ts'
import { ROUND_OPTIONS, steadyMedians } from './support/rounds.ts'
import { makeRunDirectory } from './support/run-directory.ts'
import { formatRows, median } from './support/summary.ts'

/**
 * Measures how long writes stall when the node with the most leaders goes down. Clients write to
 * every range through the other nodes.
 * - After a kill, the outage lasts until every range has acknowledged a new write.
 * - During a graceful stop, the slowest write counts. No write may fail.
 *
 * A restarted node is cold, so each outage waits until the rate of the writes is steady again.
 */
const flags = readFlags('failover', {
  kills: { help: 'number of kills (SIGKILL)', default: 20, quick: 1 },
  stops: { help: 'number of graceful stops (SIGTERM)', default: 5, quick: 1 },
  chains: { help: 'writes in flight per range', default: 4 },
  ...ROUND_OPTIONS,
})

const RANGES = 16
/** Time for leaderships to return to a restarted node. It passes during the warm-up. */
const SETTLE_MS = 3_000
const ROUND_MS = 1_000
const VALUE = Buffer.alloc(256, 'v')

interface Outage {
  ms: number
  note: string | undefined
}

/** Writes to every range in a closed loop. */
class Writers {
  /** For each range, the start time of the latest acknowledged write. */
  #begunAt = new Array<number>(RANGES).fill(0)
  #written = 0
  #slowestMs = 0
  #failure: unknown
  #http!: ReturnType<typeof httpSender>
  #isStopped = false
  #running

  constructor(nodes: NodeProcess[], chains: number) {
    this.useGateways(nodes)
    const all = Array.from({ length: RANGES * chains }, (_, i) => this.#run(i % RANGES, i))
    this.#running = Promise.all(all)
  }

  useGateways(nodes: NodeProcess[]) {
    this.#http = httpSender(nodes.map(({ url }) => url))
  }

  /** Returns the slowest write and the first failure since the last call. */
  takeWorst() {
    const worst = { slowestMs: this.#slowestMs, failure: this.#failure }
    this.#slowestMs = 0
    this.#failure = undefined
    return worst
  }

  async measureRate(ms: number) {
    const [before, startMs] = [this.#written, performance.now()]
    await pause(ms)
    return { perSec: ((this.#written - before) * 1_000) / (performance.now() - startMs) }
  }

  async untilAllWrittenSince(ms: number) {
    while (this.#begunAt.some((begun) => begun < ms)) await pause(1)
  }

  async stop() {
    this.#isStopped = true
    await this.#running
  }

  async #run(range: number, chain: number) {
    for (let n = 0; !this.#isStopped; n++) {
      const begunAt = performance.now()
      const path = `/v1/kv/${keyAtFraction(range / RANGES)}-${chain}-${n % 100}`
      try {
        await this.#http.send('PUT', path, VALUE)
      } catch (error) {
        this.#failure ??= error
        continue
      }
      this.#written++
      this.#begunAt[range] = Math.max(this.#begunAt[range]!, begunAt)
      this.#slowestMs = Math.max(this.#slowestMs, performance.now() - begunAt)
    }
  }
}

async function main() {
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory, initialRanges: RANGES })
  let writers: Writers | undefined
  try {
    await cluster.start()
    writers = new Writers(cluster.nodes, flags.chains)
    const kills = []
    for (let i = 0; i < flags.kills; i++) kills.push(await measureOutage(cluster, writers, 'kill'))
    const stops = []
    for (let i = 0; i < flags.stops; i++) stops.push(await measureOutage(cluster, writers, 'stop'))
    report({ kill: kills, stop: stops })
  } finally {
    await writers?.stop()
    await cluster.close()
  }
}

/** Takes one node down and restarts it. Returns how long writes stalled, and the warm-up's note. */
async function measureOutage(cluster: LocalCluster, writers: Writers, how: 'kill' | 'stop'): Promise<Outage> {
  const [{ note }] = await Promise.all([steadyMedians(() => writers.measureRate(ROUND_MS), flags), pause(SETTLE_MS)])
  const { node, leads } = await busiestLeader(cluster.nodes)
  writers.useGateways(cluster.nodes.filter((other) => other !== node))
  await pause(500)
  writers.takeWorst()
  const at = performance.now()
  const ended = node[how]()
  await writers.untilAllWrittenSince(at)
  const outageMs = performance.now() - at
  await ended
  const { slowestMs, failure } = writers.takeWorst()
  if (how === 'stop' && failure !== undefined) throw failure
  const ms = how === 'kill' ? outageMs : slowestMs
  console.log(`${how}  ${node.name}, which led ${leads} ranges: ${ms.toFixed(0)} ms  ${note ?? ''}`.trimEnd())
  node.start()
  await cluster.waitUntilReady()
  writers.useGateways(cluster.nodes)
  return { ms, note }
}

async function busiestLeader(nodes: NodeProcess[]) {
  const { ranges } = await nodes[0]!.json<RangesPage>('/v1/admin/ranges?limit=1000')
  const ids = await Promise.all(nodes.map((node) => node.nodeId()))
  const counts = ids.map((id) => ranges.filter(({ leader }) => leader === id).length)
  const leads = Math.max(...counts)
  return { node: nodes[counts.indexOf(leads)]!, leads }
}

function report(outages: Record<string, Outage[]>) {
  const rows = Object.entries(outages)
    .filter(([, all]) => all.length > 0)
    .map(([name, all]) => {
      const times = all.map(({ ms }) => ms)
      const marked = all.filter(({ note }) => note !== undefined)
      const note = marked.length > 0 ? `${marked[0]!.note} before ${marked.length} of them` : undefined
      return { name, count: all.length, median: median(times), most: Math.max(...times), note }
    })
  console.log(`\n${formatRows(rows, COLUMNS)}`)
}

const COLUMNS = [
  ['', 'name'],
  ['times', 'count', 0],
  ['median ms', 'median', 0],
  ['max ms', 'most', 0],
  ['', 'note'],
] as const

await main()
