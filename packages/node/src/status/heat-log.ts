import type { Heat } from '@cordillera/api'
import type { Key } from '@cordillera/base'
import { defineCall, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { HealthContext } from '../health-context.js'
import type { NodeVitals } from '../vitals/node-vitals.js'
import { HEAT_COLUMNS_MAX, HEAT_STEP_MS, type HeatReport, joinHeat, NO_END, stepOf } from './heat.js'

export interface HeatLogDeps
  extends Pick<HealthContext, 'clock' | 'calls' | 'members' | 'replicas' | 'router' | 'load'> {
  readonly vitals: NodeVitals
}

/** Only a node's busiest ranges are sampled, so its memory does not grow with their number. */
const RANGES_MAX = 256
/** Nodes share this limit, because one of them collects all samples. An hour of them takes 6 MB. */
const CLUSTER_RANGES_MAX = 1_024
/** Longer bounds are truncated, so that a report fits into one message. */
const KEY_BYTES_MAX = 256
/** By then, every node has taken its sample of a step. */
const SETTLE_MS = 2_000

const HEAT = defineCall<null, HeatReport>({
  name: 'heat',
  request: v.null(),
  reply: v.object({
    keys: v.array(v.string()),
    samples: v.array(v.object({ timeMs: schema.amount, cells: v.instance(Uint8Array) })),
  }),
})

interface Sample {
  readonly timeMs: number
  /** Two per range: its start and its end. */
  readonly bounds: readonly Key[]
  /** Two per range: its reads and its writes per second. */
  readonly rates: readonly number[]
}

/**
 * Remembers the load of the busiest ranges that this node has led in the last hour, in at most
 * 3 MiB. Samples follow the wall clock, so a wrong clock only shifts a node's part of the picture.
 */
export class HeatLog {
  readonly #deps: HeatLogDeps
  readonly #samples: Sample[] = []

  constructor(deps: HeatLogDeps) {
    this.#deps = deps
    deps.calls.handle(HEAT, () => this.#report())
  }

  onSecond(): void {
    const { clock, replicas, load, members, vitals } = this.#deps
    const timeMs = stepOf(clock.wallMs(), HEAT_STEP_MS)
    if (this.#samples.at(-1)?.timeMs === timeMs) return
    const busy = []
    for (const { descriptor, core } of replicas.replicas()) {
      if (core.role !== 'leader') continue
      const { readsPerSec, writesPerSec } = load.of(descriptor.rangeId)
      const total = readsPerSec + writesPerSec
      if (total > 0) busy.push({ descriptor, readsPerSec, writesPerSec, total })
    }
    const nodeCount = Math.max(1, members.nodeIds().length - vitals.decommissioned.length)
    const rangesMax = Math.min(RANGES_MAX, Math.ceil(CLUSTER_RANGES_MAX / nodeCount))
    const busiest = busy.sort((a, b) => b.total - a.total).slice(0, rangesMax)
    const bounds = busiest.flatMap(({ descriptor }) => [descriptor.start, descriptor.end ?? NO_END])
    const rates = busiest.flatMap(({ readsPerSec, writesPerSec }) => [readsPerSec, writesPerSec])
    if (this.#samples.push({ timeMs, bounds, rates }) > HEAT_COLUMNS_MAX) this.#samples.shift()
  }

  /** Needs no quorum. */
  async collect(): Promise<Heat> {
    const { calls, members, vitals, router, clock } = this.#deps
    const nodes = [...new Set([calls.self, ...members.nodeIds()])]
    const lastMs = stepOf(clock.wallMs() - SETTLE_MS, HEAT_STEP_MS)
    const replies = await Promise.all(nodes.map((node) => calls.tryAsk(node, HEAT, null)))
    return joinHeat(
      replies.filter((reply): reply is HeatReport => reply !== undefined),
      {
        starts: Array.from(router.descriptors(), ({ start }) => start.slice(0, KEY_BYTES_MAX)),
        lastMs,
        silent: nodes.filter((node, i) => replies[i] === undefined && !vitals.decommissioned.includes(node)),
      },
    )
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
    return { keys: Array.from(indexes.keys(), (key) => key.slice(0, KEY_BYTES_MAX)), samples }
  }
}
