import type { Traffic } from '@cordillera/api'
import type { Clock, RequestTotals } from '@cordillera/base'
import type { ClusterMembers } from '@cordillera/placement'
import { defineRpc, type RpcEndpoint, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { roughly, stepOf } from './heat.js'
import { PeerTrafficCache } from './peer-traffic-cache.js'

export interface TrafficHistoryDeps {
  readonly clock: Pick<Clock, 'now' | 'wallMs'>
  readonly rpc: RpcEndpoint
  readonly members: Pick<ClusterMembers, 'nodeIds'>
  requests(): RequestTotals | undefined
}

/** Twice the interval of `onSecond`, so that a late call does not skip a step. */
const STEP_MS = 2_000
/** Five minutes fill the console's live charts. The metric history reaches further back. */
const KEPT_MS = 300_000
/** By then, every node has taken its sample of a step. */
const SETTLE_MS = 1_500

/** `rates` has the reads, writes and errors per second, and then the requests of each bucket. */
const sampleSchema = v.object({ timeMs: schema.amount, rates: v.array(schema.amount) })
const TRAFFIC = defineRpc({ name: 'traffic', request: v.null(), reply: v.array(sampleSchema) })

/**
 * Remembers the node's requests of the last five minutes. Samples follow the wall clock, so a wrong
 * clock only shifts a node's part of the chart.
 */
export class TrafficHistory {
  /** This node's requests in the last step. */
  latest = { readsPerSec: 0, writesPerSec: 0 }
  readonly #deps: TrafficHistoryDeps
  readonly #peerCache: PeerTrafficCache
  #samples: { readonly timeMs: number; readonly rates: readonly number[] }[] = []
  #last: { readonly atMs: number; readonly totals: readonly number[] }

  constructor(deps: TrafficHistoryDeps) {
    this.#deps = deps
    this.#last = { atMs: deps.clock.now(), totals: [] }
    deps.rpc.handle(TRAFFIC, () => this.#samples)
    this.#peerCache = new PeerTrafficCache(deps.rpc, { stepMs: STEP_MS, keptMs: KEPT_MS })
  }

  onSecond(): void {
    const { clock, requests } = this.#deps
    const timeMs = stepOf(clock.wallMs(), STEP_MS)
    const before = this.#last
    const atMs = clock.now()
    if (this.#samples.at(-1)?.timeMs === timeMs || atMs === before.atMs) return
    const { reads = 0, writes = 0, errors = 0, counts = [] } = requests() ?? {}
    const totals = [reads, writes, errors, ...counts]
    this.#last = { atMs, totals }
    const rates = totals.map((total, i) => (1_000 * (total - (before.totals[i] ?? 0))) / (atMs - before.atMs))
    this.latest = { readsPerSec: rates[0]!, writesPerSec: rates[1]! }
    this.#samples = this.#samples.filter((sample) => sample.timeMs < timeMs && sample.timeMs > timeMs - KEPT_MS)
    // A busy node can miss a step, and the sum would dip there. The rates cover that step too.
    const previousMs = this.#samples.at(-1)?.timeMs ?? timeMs - STEP_MS
    const steps = Math.ceil(Math.min(timeMs - previousMs, atMs - before.atMs) / STEP_MS)
    for (let back = steps - 1; back >= 0; back--) {
      const sample = { timeMs: timeMs - back * STEP_MS, rates }
      this.#samples.push(sample)
      this.#peerCache.share(sample, this.#deps.members.nodeIds())
    }
  }

  /** Adds up the samples of all nodes, including those that have stopped. Needs no quorum. */
  async collect(): Promise<Traffic> {
    const { rpc, members, clock, requests } = this.#deps
    const lastMs = stepOf(clock.wallMs() - SETTLE_MS, STEP_MS)
    const nodes = [...new Set([rpc.self, ...members.nodeIds()])]
    const replies = await Promise.all(nodes.map((node) => rpc.tryCall(node, TRAFFIC, null)))
    // The running nodes may have dropped older samples, which would leave only a part of the sum.
    const expiredMs = stepOf(clock.wallMs(), STEP_MS) - KEPT_MS
    const sums = new Map<number, number[]>()
    for (const { timeMs, rates } of await this.#peerCache.complete(nodes, replies)) {
      if (timeMs > lastMs || timeMs <= expiredMs) continue
      const sum = sums.get(timeMs) ?? []
      for (const [i, rate] of rates.entries()) sum[i] = (sum[i] ?? 0) + rate
      sums.set(timeMs, sum)
    }
    const { boundsMs = [] } = requests() ?? {}
    const samples = Array.from(sums, ([timeMs, [reads = 0, writes = 0, errors = 0, ...buckets]]) => ({
      timeMs,
      readsPerSec: roughly(reads),
      writesPerSec: roughly(writes),
      errorsPerSec: roughly(errors),
      p50Ms: percentile(0.5, buckets, boundsMs),
      p99Ms: percentile(0.99, buckets, boundsMs),
    }))
    return { stepMs: STEP_MS, samples: samples.sort((a, b) => a.timeMs - b.timeMs) }
  }
}

/** Interpolates within a bucket, and never exceeds the last bound, as Prometheus does. */
function percentile(fraction: number, buckets: readonly number[], boundsMs: readonly number[]): number | null {
  let rank = fraction * buckets.reduce((sum, count) => sum + count, 0)
  for (const [i, count] of buckets.entries()) {
    const lowMs = boundsMs[i - 1] ?? 0
    if (rank < count) return roughly(lowMs + (((boundsMs[i] ?? lowMs) - lowMs) * rank) / count)
    rank -= count
  }
  return null
}
