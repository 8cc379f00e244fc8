import type { Random } from '@cordillera/base'
import {
  COMMANDS,
  type FaultKind,
  FaultSchedule,
  NETWORK_FAULTS,
  oneOf,
  PROCESS_FAULTS,
  type VirtualCluster,
} from '@cordillera/simulator'
import type { FaultGroup } from './simulation.js'

/** The simulator's other kinds test the engine alone. */
const KINDS: Record<FaultGroup, readonly FaultKind[]> = {
  network: NETWORK_FAULTS,
  crash: PROCESS_FAULTS,
  disk: ['power-loss', 'power-loss-all', 'stall', 'slow-disk'],
  loss: ['wipe'],
  ranges: COMMANDS,
}
export const FAULT_GROUPS = Object.keys(KINDS) as FaultGroup[]

/**
 * Full disks and long outages make calls fail, while retries hide all other faults. They begin only
 * after this time, so that a scenario can write its first data without handling errors.
 */
const HARSH_FROM_MS = 30_000
/** Outlasts the retries of a call, and the default TTL of a session. */
const OUTAGE_MS_MAX = 60_000
/** Long enough to cause an election, and short enough for a call's retries to hide it. */
const SHORT_MS_MAX = 3_000
/** Several times `SHORT_MS_MAX`, so that clients are connected most of the time. */
const CLIENT_PAUSE_MS_MAX = 10_000
/** Full disks make calls fail, so they are rare enough for a scenario to make progress. */
const FULL_PAUSE_MS_MAX = 120_000
const REPLICAS = 3

export interface RandomFaultInjectorDeps {
  readonly cluster: VirtualCluster
  readonly groups: readonly FaultGroup[]
  /** The addresses of the live clients. */
  clients(): string[]
  onFault(kind: string, where: string, durationMs: number | undefined): void
}

/** Strikes nodes and clients, from its construction until {@link heal}. */
export class RandomFaultInjector {
  readonly #deps: RandomFaultInjectorDeps
  readonly #random: Random
  readonly #harshAtMs: number
  readonly #schedules: FaultSchedule[] = []
  readonly #cutClients = new Set<string>()
  #isHealed = false

  constructor(deps: RandomFaultInjectorDeps) {
    const { cluster, groups } = deps
    const random = cluster.fork()
    this.#deps = deps
    this.#random = random
    this.#harshAtMs = cluster.clock.now() + HARSH_FROM_MS
    const { length: nodes } = cluster.machines
    const kinds = FAULT_GROUPS.filter((group) => groups.includes(group) && (group !== 'network' || nodes > 1))
      .flatMap((group) => KINDS[group])
      .filter((kind) => kind !== 'decommission' || nodes > REPLICAS)
    // The first fault comes early, because many scenarios end within a second.
    this.#schedule(kinds, oneOf(random, [2_000, 4_000, 8_000])).start(oneOf(random, [10, 50, 200]))
    if (groups.includes('network')) this.#cutClientsLater()
    if (!groups.includes('disk')) return
    const fullDisks = this.#schedule(['disk-full'], FULL_PAUSE_MS_MAX)
    cluster.clock.after(HARSH_FROM_MS, () => fullDisks.start())
  }

  /** Also undoes the scenario's own faults, and starts all nodes. */
  heal(): void {
    this.#isHealed = true
    for (const schedule of this.#schedules) schedule.heal()
  }

  #schedule(kinds: readonly FaultKind[], pauseMsMax: number): FaultSchedule {
    const frequencies = Object.fromEntries(kinds.map((kind) => [kind, 1]))
    const mix = { frequencies, pauseMsMax, durationMsMax: SHORT_MS_MAX }
    const schedule = new FaultSchedule(this.#deps.cluster, mix, this.#deps.onFault)
    this.#schedules.push(schedule)
    return schedule
  }

  #cutClientsLater(): void {
    this.#deps.cluster.clock.after(this.#random.below(CLIENT_PAUSE_MS_MAX), () => {
      if (this.#isHealed) return
      const clients = this.#deps.clients().filter((address) => !this.#cutClients.has(address))
      if (clients.length > 0) this.#cut(oneOf(this.#random, clients))
      this.#cutClientsLater()
    })
  }

  /** If only the replies are held back, the client's writes take effect without its knowledge. */
  #cut(client: string): void {
    const { clock, network, machines } = this.#deps.cluster
    const random = this.#random
    const kind = oneOf(random, ['isolate', 'no-replies', 'partition'])
    const cut = kind === 'partition' ? [oneOf(random, machines)] : machines
    const isLong = clock.now() >= this.#harshAtMs && random.below(4) === 0
    const durationMs = 50 + random.below(isLong ? OUTAGE_MS_MAX : SHORT_MS_MAX)
    const set = (how: 'block' | 'unblock'): void => {
      for (const { address } of cut) {
        network[how](address, client)
        if (kind !== 'no-replies') network[how](client, address)
      }
    }
    this.#deps.onFault(kind, kind === 'partition' ? `${client} ${cut[0]!.address}` : client, durationMs)
    this.#cutClients.add(client)
    set('block')
    clock.after(durationMs, () => {
      this.#cutClients.delete(client)
      set('unblock')
    })
  }
}
