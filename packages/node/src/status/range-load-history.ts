import type { Heat } from '@cordillera/api'
import type { Key } from '@cordillera/base'
import { defineRpc, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { HealthContext } from '../health-context.js'
import type { NodeHealthStats } from '../health-stats/node-health-stats.js'
import { HEAT_COLUMNS_MAX, HEAT_STEP_MS, type HeatReport, joinHeat, NO_END, stepOf } from './heat.js'
import { SpanRequestCounter } from './span-request-counter.js'

export interface RangeLoadHistoryDeps
  extends Pick<HealthContext, 'identity' | 'clock' | 'rpc' | 'members' | 'replicas' | 'router'> {
  readonly healthStats: NodeHealthStats
}

/** Only a node's busiest ranges are sampled, so its memory does not grow with their number. */
const RANGES_MAX = 256
/** Nodes share this limit, because one of them collects all samples. An hour of them takes 6 MB. */
const CLUSTER_RANGES_MAX = 1_024
/** Longer bounds are truncated, so that a report fits into one message. */
const KEY_BYTES_MAX = 256
/** By then, every node has taken its sample of a step. */
const SETTLE_MS = 2_000

const HEAT = defineRpc<null, HeatReport>({
  name: 'heat',
  request: v.null(),
  reply: v.object({
    hasRestarted: v.boolean(),
    keys: v.array(v.string()),
    samples: v.array(v.object({ timeMs: schema.amount, cells: v.instance(Uint8Array) })),
  }),
})

interface Sample {
  readonly timeMs: number
  /** Two per range: its start and its end. */
  readonly bounds: readonly Key[]
  /** Two per range: its reads and its writes per second since the sample before. */
  readonly rates: readonly number[]
}

/**
 * Remembers the load of the busiest ranges that this node has served in the last hour, in at most
 * 3 MiB. Samples follow the wall clock, so a wrong clock only shifts a node's part of the chart.
 */
export class RangeLoadHistory {
  readonly #deps: RangeLoadHistoryDeps
  readonly #samples: Sample[] = []
  readonly #counter: SpanRequestCounter
  #sampledAtMs: number

  constructor(deps: RangeLoadHistoryDeps) {
    this.#deps = deps
    this.#counter = new SpanRequestCounter(deps.replicas)
    this.#sampledAtMs = deps.clock.now()
    deps.rpc.handle(HEAT, () => this.#report())
  }

  onSecond(): void {
    const { clock, members, healthStats } = this.#deps
    const timeMs = stepOf(clock.wallMs(), HEAT_STEP_MS)
    const seconds = (clock.now() - this.#sampledAtMs) / 1_000
    this.#counter.onSecond()
    if (this.#samples.at(-1)?.timeMs === timeMs || seconds === 0) return
    this.#sampledAtMs = clock.now()
    const busy = this.#counter.take()
    const nodeCount = Math.max(1, members.nodeIds().length - healthStats.decommissioned.length)
    const rangesMax = Math.min(RANGES_MAX, Math.ceil(CLUSTER_RANGES_MAX / nodeCount))
    const busiest = busy.sort((a, b) => b.reads + b.writes - a.reads - a.writes).slice(0, rangesMax)
    const bounds = busiest.flatMap(({ descriptor }) => [descriptor.start, descriptor.end ?? NO_END])
    const rates = busiest.flatMap(({ reads, writes }) => [reads / seconds, writes / seconds])
    if (this.#samples.push({ timeMs, bounds, rates }) > HEAT_COLUMNS_MAX) this.#samples.shift()
  }

  /** Needs no quorum. */
  async collect(): Promise<Heat> {
    const { rpc, members, healthStats, router, clock } = this.#deps
    const nodes = [...new Set([rpc.self, ...members.nodeIds()])]
    const lastMs = stepOf(clock.wallMs() - SETTLE_MS, HEAT_STEP_MS)
    const replies = await Promise.all(nodes.map((node) => rpc.tryCall(node, HEAT, null)))
    const heat = joinHeat(
      replies.filter((reply): reply is HeatReport => reply !== undefined),
      {
        starts: Array.from(router.descriptors(), ({ start }) => start.slice(0, KEY_BYTES_MAX)),
        lastMs,
        silent: nodes.filter((node, i) => replies[i] === undefined && !healthStats.decommissioned.includes(node)),
      },
    )
    const lacksStart = (report: (typeof replies)[number]) =>
      report?.hasRestarted && (report.samples[0]?.timeMs ?? Infinity) > (heat.timesMs[0] ?? Infinity)
    return { ...heat, restarted: nodes.filter((_, i) => lacksStart(replies[i])) }
  }

  #report(): HeatReport {
    const indexes = new Map<Key, number>()
    const samples = this.#samples.map(({ timeMs, bounds, rates }) => {
      const cells = new Float32Array(2 * bounds.length)
      for (let i = 0; i < bounds.length; i++) {
        if (!indexes.has(bounds[i]!)) indexes.set(bounds[i]!, indexes.size)
        const at = 2 * i - (i % 2)
        cells[at] = indexes.get(bounds[i]!)!
        cells[at + 2] = rates[i]!
      }
      return { timeMs, cells: new Uint8Array(cells.buffer) }
    })
    const keys = Array.from(indexes.keys(), (key) => key.slice(0, KEY_BYTES_MAX))
    return { hasRestarted: this.#deps.identity.incarnation > 1, keys, samples }
  }
}
