import { sample } from '@cordillera/simulator'
import { type Host, type Program, TICK_MS } from '../world/host.js'

/** Of two rumours with the same incarnation, the later status in this list wins. */
const STATUSES = ['alive', 'suspect', 'dead'] as const

interface Rumour {
  readonly node: number
  readonly status: (typeof STATUSES)[number]
  /** Only the node itself raises it, to refute a suspicion. */
  readonly incarnation: number
}

/** `origin` wants to know whether `target` is alive. Other nodes may relay for it. */
interface Probe {
  readonly origin: number
  readonly target: number
  readonly period: number
}

interface SwimMessage {
  readonly kind: 'ping' | 'ping-req' | 'ack'
  readonly probe: Probe
  readonly rumours: readonly Rumour[]
}

/** The paper asks for at least three round trips, so that indirect pings fit into a period. */
const PERIOD_TICKS = 10
/** Far above a healthy round trip, and leaves most of the period to the indirect pings. */
const PING_TIMEOUT_TICKS = 2
/** One bad path must not make a node a suspect. Each further relay costs four messages. */
const INDIRECT_PINGS = 3
/** Keeps the size of a message independent of the size of the group. */
const RUMOURS_PER_MESSAGE_MAX = 6

/**
 * Membership by gossip. Each node pings one other per second, and rumours ride on those messages.
 * It tells which nodes are alive, never what was written. Death is final: nodes do not rejoin.
 * Source: Das, Gupta and Motivala, "SWIM" (2002), sections 3 and 4.
 */
export class SwimMember implements Program<SwimMessage> {
  readonly #host: Host<SwimMessage>
  readonly #members = new Map<number, Rumour>()
  /** How often each recent rumour has been passed on. */
  readonly #told = new Map<number, number>()
  /** 3 log n. A rumour is told this often, and a suspect has this many periods to refute it. */
  readonly #spread: number
  #targets: number[] = []
  #unanswered: Probe | undefined
  #ticks: number

  constructor(host: Host<SwimMessage>) {
    this.#host = host
    for (const node of [host.id, ...host.peers]) this.#members.set(node, { node, status: 'alive', incarnation: 0 })
    this.#spread = Math.ceil(3 * Math.log(this.#members.size))
    this.#ticks = host.random.below(PERIOD_TICKS)
  }

  about(node: number): Rumour {
    return this.#members.get(node)!
  }

  tick(): void {
    const { id, random } = this.#host
    const phase = ++this.#ticks % PERIOD_TICKS
    const probe = this.#unanswered
    if (phase === PING_TIMEOUT_TICKS && probe !== undefined) {
      const relays = sample(random, this.#living()).filter((node) => node !== probe.target)
      for (const relay of relays.slice(0, INDIRECT_PINGS)) this.#send(relay, 'ping-req', probe)
    }
    if (phase !== 0) return
    if (probe !== undefined) this.#hear({ ...this.about(probe.target), status: 'suspect' })
    // A shuffled round robin bounds the time until each node is probed (4.3).
    if (this.#targets.length === 0) this.#targets = sample(random, this.#living())
    const target = this.#targets.pop()
    this.#unanswered = target === undefined ? undefined : { origin: id, target, period: this.#ticks }
    if (this.#unanswered !== undefined) this.#send(this.#unanswered.target, 'ping', this.#unanswered)
  }

  receive(from: number, { kind, probe, rumours }: SwimMessage): void {
    for (const rumour of rumours) this.#hear(rumour)
    if (kind === 'ping') this.#send(from, 'ack', probe)
    else if (kind === 'ping-req') this.#send(probe.target, 'ping', probe)
    else if (probe.origin !== this.#host.id) this.#send(probe.origin, 'ack', probe)
    else if (probe.period === this.#unanswered?.period) this.#unanswered = undefined
  }

  /** The rules of precedence in section 4.2. */
  #hear(rumour: Rumour): void {
    const { node, status, incarnation } = rumour
    const known = this.about(node)
    const lead = incarnation - known.incarnation || STATUSES.indexOf(status) - STATUSES.indexOf(known.status)
    if (known.status === 'dead' || (status !== 'dead' && lead <= 0)) return
    if (node === this.#host.id && status === 'suspect') {
      this.#hear({ node, status: 'alive', incarnation: incarnation + 1 })
      return
    }
    this.#members.set(node, rumour)
    this.#told.set(node, 0)
    this.#host.note(`believes that ${node} is ${status}`)
    if (status !== 'suspect') return
    this.#host.clock.after(this.#spread * PERIOD_TICKS * TICK_MS, () => {
      if (this.about(node) === rumour) this.#hear({ ...rumour, status: 'dead' })
    })
  }

  /** Adds the rumours that have been told least often (4.1). */
  #send(to: number, kind: SwimMessage['kind'], probe: Probe): void {
    const freshest = [...this.#told].sort(([, a], [, b]) => a - b).slice(0, RUMOURS_PER_MESSAGE_MAX)
    for (const [node, times] of freshest) {
      if (times + 1 < this.#spread) this.#told.set(node, times + 1)
      else this.#told.delete(node)
    }
    this.#host.send(to, { kind, probe, rumours: freshest.map(([node]) => this.about(node)) })
  }

  #living(): number[] {
    return this.#host.peers.filter((node) => this.about(node).status !== 'dead')
  }
}
