import { SeededRandom } from '@cordillera/base'
import type { Decision } from '../operator.js'
import { RESOURCES, type Resource } from '../resources.js'
import { ClusterModel } from './cluster-model.js'
import type { RequestMix, Stream } from './traffic.js'

/** The ways in which production is not steady. */
export const LOAD_PATTERNS = ['steady', 'hiccups', 'waves', 'drifting-spot', 'jumping-spot', 'throttled'] as const
export type LoadPattern = (typeof LOAD_PATTERNS)[number]

/** A day passes in this time, so that a test sees several. */
const WAVE_SECONDS = 1_800
/** Throttled machines are this much faster until they have spent the credit of each period. */
const CREDIT = { speed: 3, seconds: 180, periodSeconds: 900 }
/** A hot spot covers this part of the keys, and gets four times the requests of all others. */
const SPOT = { part: 1 / 24, factor: 4 }
const WEIGHTS = [0.25, 0.5, 1, 1, 1, 2, 4]
/** Values of `leadersIn`. Clusters have zone 0 alone, or zones 0 to 2. */
const PREFERENCES = ['', 'zone=0', 'zone=2 zone=1', 'zone=3 zone=1']

/**
 * A cluster of 3 to 9 nodes, drawn from a seed. Each range has its own mix of reads, writes and
 * sizes, and some clusters have a hot key. One resource is scarce: the load needs between a tenth
 * of it and three times as much as all nodes have. Half of the clusters have unequal weights, and some
 * prefer a zone for their leaders.
 */
export class RandomClusterModel {
  readonly model: ClusterModel
  readonly resource: Resource
  readonly initialRanges: number
  readonly #random: SeededRandom
  readonly #streams: Stream[] = []
  readonly #spotMix: RequestMix
  #seconds = 0
  #spotFrom = 0

  constructor(seed: number) {
    this.#random = new SeededRandom(seed)
    const nodes = 3 + this.#random.below(7)
    const zones = this.#pick([1, 1, 3])
    const localities = Array.from({ length: nodes }, (_, i) => `zone=${i % zones}`)
    this.model = new ClusterModel(localities, { mergeCooldownMs: 300_000, rangesMin: 2 })
    const system = this.model.addRange(nodes < 5 ? [1, 2, 3] : [1, 2, 3, 4, 5], { bytes: 1 << 10 })
    system.descriptor = { ...system.descriptor, rangeId: 1, start: '' }
    for (let left = 1 + this.#random.below(this.#pick([3, 40])); left > 0; left--) this.#addRange(nodes)
    this.initialRanges = this.model.ranges.length
    if (this.#random.below(3) === 0) this.#addHotKey()
    this.#spotMix = this.#drawMix()
    this.resource = this.#pick(RESOURCES)
    this.#setCapacity(this.#pick([0.1, 0.3, 0.6, 0.9, 3]))
    this.#drawWeights(new SeededRandom(seed + 2 ** 40))
    // A source of its own leaves the rest of each seed's cluster as it is.
    const leadersIn = PREFERENCES[new SeededRandom(seed + 2 ** 36).below(PREFERENCES.length)]!
    Object.assign(this.model.settings, { leadersIn })
  }

  /** Lets this time pass, and returns what the rules decided. */
  run(seconds: number, pattern: LoadPattern = 'steady'): Decision[] {
    const decisions: Decision[] = []
    for (const end = this.#seconds + seconds; this.#seconds < end; this.#seconds++) {
      if (pattern === 'hiccups') this.#disturb()
      const hasCredit = pattern === 'throttled' && this.#seconds % CREDIT.periodSeconds < CREDIT.seconds
      this.model.speed = hasCredit ? CREDIT.speed : 1
      this.model.serve(this.#streamsIn(pattern))
      decisions.push(...this.model.step())
    }
    for (const node of this.model.nodes) node.hiccup = undefined
    return decisions
  }

  #addRange(nodes: number): void {
    const first = this.#random.below(nodes)
    const places = [0, 1, 2].map((at) => 1 + ((first + at) % nodes))
    const range = this.model.addRange(places, { bytes: this.#pick([1, 8, 32]) << 20 })
    range.isPinned = this.#random.below(4) === 0
    const perSec = this.#pick([0, 10, 500, 1_000, 5_000]) + this.#random.below(500)
    this.#streams.push({ ...range.stretch, ...this.#drawMix(), perSec })
  }

  #addHotKey(): void {
    const { from, to } = this.#pick(this.#streams)
    const key = (from + 2 * to) / 3
    const perSec = this.#perSec() * this.#pick([0.1, 0.3, 1])
    this.#streams.push({ from: key, to: key, ...this.#drawMix(), perSec })
  }

  #drawMix(): RequestMix {
    return { writeFraction: this.#pick([0, 0.05, 0.5, 1]), valueBytes: this.#pick([100, 1_000, 16_384]) }
  }

  /** `demand` is the fraction of the cluster's capacity that the steady load would need at best. */
  #setCapacity(demand: number): void {
    let needed = 0
    for (const { perSec, writeFraction, valueBytes } of this.#streams) {
      const cost = {
        cpu: 1 + 6.5 * writeFraction,
        link: (1 + 2 * writeFraction) * valueBytes,
        disk: 3 * writeFraction * valueBytes,
      }
      needed += perSec * cost[this.resource]
    }
    this.model.capacity = { [this.resource]: Math.max(1, needed) / this.model.nodes.length / demand }
  }

  /** Has its own source, so that a seed keeps its other draws. One weight in four is not true. */
  #drawWeights(random: SeededRandom): void {
    if (random.below(2) === 0) return
    const { nodes, capacity } = this.model
    for (const node of nodes) {
      node.weight = WEIGHTS[random.below(WEIGHTS.length)]!
      if (random.below(4) > 0) node.capacity = { [this.resource]: node.weight * capacity[this.resource]! }
    }
  }

  /** Every two minutes, another program fills a resource of a node for up to 20 seconds. */
  #disturb(): void {
    const second = this.#seconds % 120
    if (second === 0) this.#pick(this.model.nodes).hiccup = this.#pick(RESOURCES)
    else if (second >= 20 || this.#random.below(20) === 0) for (const node of this.model.nodes) node.hiccup = undefined
  }

  #streamsIn(pattern: LoadPattern): readonly Stream[] {
    if (pattern === 'steady' || pattern === 'hiccups' || pattern === 'throttled') return this.#streams
    if (pattern === 'waves') {
      const factor = 1 + 0.9 * Math.sin((2 * Math.PI * this.#seconds) / WAVE_SECONDS)
      return this.#streams.map((stream) => ({ ...stream, perSec: factor * stream.perSec }))
    }
    const keys = this.initialRanges - 1
    const lastFrom = keys * (1 - SPOT.part)
    if (pattern === 'drifting-spot') this.#spotFrom = (this.#spotFrom + lastFrom / 600) % lastFrom
    else if (this.#seconds % 60 === 0) this.#spotFrom = (lastFrom * this.#random.below(1_000)) / 1_000
    const from = 1 + this.#spotFrom
    const spot = { from, to: from + keys * SPOT.part, ...this.#spotMix, perSec: SPOT.factor * this.#perSec() }
    return [...this.#streams, spot]
  }

  #perSec(): number {
    return this.#streams.reduce((sum, { perSec }) => sum + perSec, 0)
  }

  #pick<T>(choices: readonly T[]): T {
    return choices[this.#random.below(choices.length)]!
  }
}
