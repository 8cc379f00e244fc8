import type { NodeId } from '@cordillera/base'
import { type Calls, defineCall, type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'

const sampleSchema = v.object({ timeMs: schema.amount, rates: v.array(schema.amount) })
const copySchema = v.object({ nodeId: schema.nodeId, sample: sampleSchema })
type Sample = Infer<typeof sampleSchema>

const KEEP_COPY = defineCall({ name: 'keep-traffic', request: sampleSchema, reply: schema.nothing })
const COPIES = defineCall({ name: 'traffic-copies', request: v.null(), reply: v.array(copySchema) })

/**
 * Keeps copies of the other nodes' traffic samples, so that the past does not change when a node
 * dies or restarts. See decision 0006.
 */
export class TrafficCopies {
  readonly #calls: Calls
  readonly #byNode = new Map<NodeId, Sample[]>()

  /** Keeps the newest `samplesMax` samples of each node. */
  constructor(calls: Calls, samplesMax: number) {
    this.#calls = calls
    calls.handle(KEEP_COPY, (sample, from) => {
      const samples = this.#byNode.get(from) ?? []
      if (samples.push(sample) > samplesMax) samples.shift()
      this.#byNode.set(from, samples)
    })
    calls.handle(COPIES, () =>
      [...this.#byNode].flatMap(([nodeId, samples]) => samples.map((sample) => ({ nodeId, sample }))),
    )
  }

  /** Sends a sample of this node to the others. An idle node sends nothing. */
  share(sample: Sample, nodes: readonly NodeId[]): void {
    if (sample.rates.every((rate) => rate === 0)) return
    for (const node of nodes) if (node !== this.#calls.self) void this.#calls.tryAsk(node, KEEP_COPY, sample)
  }

  /**
   * Returns the samples in `replies`, which has an entry for each of `nodes`, and copies of those
   * that it lacks. This node may have restarted too, so it also asks the one that remembers most.
   */
  async complete(nodes: readonly NodeId[], replies: readonly (readonly Sample[] | undefined)[]): Promise<Sample[]> {
    const startsMs = replies.map((samples) => samples?.[0]?.timeMs ?? Infinity)
    const keepers = new Set([this.#calls.self, nodes[startsMs.indexOf(Math.min(...startsMs))]!])
    const copies = await Promise.all(Array.from(keepers, (node) => this.#calls.tryAsk(node, COPIES, null)))
    const originals = nodes.map((nodeId, i) => replies[i]?.map((sample) => ({ nodeId, sample })))
    const unique = new Map<string, Sample>()
    for (const { nodeId, sample } of [...copies, ...originals].flatMap((list) => list ?? []))
      unique.set(`${nodeId} ${sample.timeMs}`, sample)
    return [...unique.values()]
  }
}
