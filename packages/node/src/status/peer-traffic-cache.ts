import type { NodeId } from '@cordillera/base'
import { defineRpc, type Infer, type RpcEndpoint, schema } from '@cordillera/rpc'
import * as v from 'valibot'

const sampleSchema = v.object({ timeMs: schema.amount, rates: v.array(schema.amount) })
const copySchema = v.object({ nodeId: schema.nodeId, sample: sampleSchema })
type Sample = Infer<typeof sampleSchema>

const isBusy = ({ rates }: Sample): boolean => rates.some((rate) => rate > 0)

const CACHE_TRAFFIC = defineRpc({ name: 'cache-traffic', request: sampleSchema, reply: schema.nothing })
const CACHED_TRAFFIC = defineRpc({ name: 'cached-traffic', request: v.null(), reply: v.array(copySchema) })

/**
 * Keeps copies of the other nodes' traffic samples, so that the past does not change when a node
 * dies or restarts. Storing them in a range would need a majority, which may be lost.
 */
export class PeerTrafficCache {
  readonly #rpc: RpcEndpoint
  readonly #byNode = new Map<NodeId, Sample[]>()
  readonly #stepMs: number
  readonly #keptMs: number
  #wasBusy = false

  constructor(rpc: RpcEndpoint, { stepMs, keptMs }: { stepMs: number; keptMs: number }) {
    this.#stepMs = stepMs
    this.#keptMs = keptMs
    this.#rpc = rpc
    rpc.handle(CACHE_TRAFFIC, (sample, from) => {
      const samples = this.#byNode.get(from) ?? []
      if (samples.push(sample) > keptMs / stepMs) samples.shift()
      this.#byNode.set(from, samples)
    })
    rpc.handle(CACHED_TRAFFIC, () =>
      [...this.#byNode].flatMap(([nodeId, samples]) => samples.map((sample) => ({ nodeId, sample }))),
    )
  }

  /** Sends a sample of this node to the others. An idle node sends only its first empty one. */
  share(sample: Sample, nodes: readonly NodeId[]): void {
    for (const [node, samples] of this.#byNode)
      if (samples.at(-1)!.timeMs < sample.timeMs - this.#keptMs) this.#byNode.delete(node)
    if (!isBusy(sample) && !this.#wasBusy) return
    this.#wasBusy = isBusy(sample)
    for (const node of nodes) if (node !== this.#rpc.self) void this.#rpc.tryCall(node, CACHE_TRAFFIC, sample)
  }

  /**
   * Returns the samples in `replies`, which has an entry for each of `nodes`, and copies of those
   * that it lacks. This node may have restarted too, so it also asks the one that remembers most.
   * It leaves out the step in which a busy node stopped, because nobody knows the sum of that step.
   */
  async complete(nodes: readonly NodeId[], replies: readonly (readonly Sample[] | undefined)[]): Promise<Sample[]> {
    const startsMs = replies.map((samples) => samples?.[0]?.timeMs ?? Infinity)
    const { self } = this.#rpc
    const oldestMs = Math.min(...startsMs)
    // Nodes drop their oldest sample at different moments, and that is not worth a large reply.
    const lacksPast = (startsMs[nodes.indexOf(self)] ?? Infinity) > oldestMs + this.#stepMs
    const cachingNodes = lacksPast ? [self, nodes[startsMs.indexOf(oldestMs)]!] : [self]
    const copies = await Promise.all(cachingNodes.map((node) => this.#rpc.tryCall(node, CACHED_TRAFFIC, null)))
    const originals = nodes.map((nodeId, i) => replies[i]?.map((sample) => ({ nodeId, sample })))
    const all = [...copies, ...originals].flatMap((list) => list ?? [])
    const unique = new Map(all.map(({ nodeId, sample }) => [`${nodeId} ${sample.timeMs}`, sample]))
    const unknownMs = new Set<number>()
    for (const { nodeId, sample } of all) {
      const nextMs = sample.timeMs + this.#stepMs
      if (isBusy(sample) && !unique.has(`${nodeId} ${nextMs}`)) unknownMs.add(nextMs)
    }
    return [...unique.values()].filter(({ timeMs }) => !unknownMs.has(timeMs))
  }
}
