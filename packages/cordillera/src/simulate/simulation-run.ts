import { badRequest, CordilleraError, nextTurn, sleep, unavailable } from '@cordillera/base'
import { setImmediate as hostSetImmediate, invalidConfig, messageOf } from '@cordillera/runtime'
import { type SimulatedNode, turnsBy, VirtualCluster } from '@cordillera/simulator'
import { RandomFaultInjector } from './random-fault-injector.js'
import { SimulatedDatabases } from './simulated-databases.js'
import type { FaultGroup, Scenario, SimulatedMachine, Simulation } from './simulation.js'
import { replaceGlobals } from './virtual-globals.js'

export interface RunOptions {
  readonly seed: number
  readonly nodes: number
  readonly ranges: number
  readonly faults: readonly FaultGroup[]
  readonly timeoutMs: number
}

export interface Failure {
  readonly error: unknown
  /** Virtual time since the scenario began. */
  readonly elapsedMs: number
  readonly turns: number
  /** One line for each fault. */
  readonly faults: readonly string[]
  /** One line for each write that ended with `OUTCOME_UNKNOWN`. */
  readonly unknowns: readonly string[]
  readonly hasAwaitedRealWork: boolean
}

interface OutsideCall {
  work(): Promise<unknown>
  resolve(result: Promise<unknown>): void
}

/** The largest value must fit into one segment. */
const SEGMENT_BYTES = 16 << 20
/** Virtual time is cheap, so this is generous. Only a cluster that is stuck runs into it. */
const READY_MS = 120_000
/** Not less than the interval at which healing restarts nodes, so that it has stopped doing so. */
const READY_POLL_MS = 100

/** One seed: a cluster, its faults, and the scenario that runs against it. */
export class SimulationRun {
  readonly #options: RunOptions
  readonly #cluster: VirtualCluster
  readonly #databases: SimulatedDatabases
  readonly #machines = new Map<SimulatedMachine, SimulatedNode>()
  readonly #faults: string[] = []
  readonly #unknowns: string[] = []
  readonly #outsideCalls: OutsideCall[] = []
  #startMs = 0
  #phase: 'in-turn' | 'between-turns' | 'outside' | 'over' = 'between-turns'
  #hasAwaitedRealWork = false
  #hasReturned = false
  #thrown: { readonly error: unknown } | undefined
  #onThrown: () => void = () => {}

  constructor(options: RunOptions) {
    const { seed, nodes, ranges } = options
    const runTurns = turnsBy(hostSetImmediate, () => {
      this.#phase = 'between-turns'
    })
    this.#options = options
    this.#cluster = new VirtualCluster({ seed, nodes, ranges, runTurns, segmentBytes: SEGMENT_BYTES })
    this.#databases = new SimulatedDatabases(
      this.#cluster,
      () => this.#onCall(),
      (address, call) => this.#unknowns.push(this.#line(address, call)),
    )
    for (const node of this.#cluster.machines) this.#machines.set(this.#machineOf(node), node)
  }

  /** True while real work runs. The globals are then the real ones. */
  get isOutside(): boolean {
    return this.#phase === 'outside'
  }

  /** Returns undefined if the scenario passes. `beforeResuming` may throw to end a run's pause. */
  async execute(scenario: Scenario, beforeResuming: () => void): Promise<Failure | undefined> {
    const cluster = this.#cluster
    const { clock } = cluster
    cluster.startAll()
    if (!(await clock.runUntil(() => cluster.isReady(), READY_MS))) this.#fail(bug('no cluster was bootstrapped'))
    this.#startMs = clock.now()
    const sim = this.#simulation()
    clock.defer(() => void this.#play(scenario, sim))
    const world = { clock, random: cluster.fork(), onError: (error: unknown) => this.#fail(error) }
    while (!this.#isDecided) {
      const restoreGlobals = replaceGlobals(world)
      await this.#runTurns().finally(restoreGlobals)
      if (!this.#isDecided) await this.#runOutside()
      beforeResuming()
    }
    this.#phase = 'over'
    return (
      this.#thrown && {
        error: this.#thrown.error,
        elapsedMs: clock.now() - this.#startMs,
        turns: clock.turns,
        faults: this.#faults,
        unknowns: this.#unknowns,
        hasAwaitedRealWork: this.#hasAwaitedRealWork,
      }
    )
  }

  get #isDecided(): boolean {
    return this.#hasReturned || this.#thrown !== undefined
  }

  #fail(error: unknown): void {
    this.#thrown ??= { error }
    this.#onThrown()
  }

  async #play(scenario: Scenario, sim: Simulation): Promise<void> {
    try {
      await scenario(sim)
      this.#hasReturned = true
    } catch (error) {
      this.#fail(error)
    }
    this.#onCall()
  }

  /** Notices code of the scenario that runs outside a turn, where the seed does not control it. */
  #onCall(): void {
    if (this.#phase === 'between-turns') this.#hasAwaitedRealWork = true
    if (this.#phase === 'outside')
      this.#fail(invalidConfig('a simulated database cannot answer while sim.outside() runs; call it before or after'))
  }

  /** Runs until the outcome is known, or the scenario asks for real work. */
  async #runTurns(): Promise<void> {
    const { clock, failures } = this.#cluster
    const mustStop = (): boolean => {
      this.#phase = 'in-turn'
      if (failures.length > 0) this.#fail(bug(failures[0]!))
      return this.#isDecided || this.#outsideCalls.length > 0
    }
    try {
      if (await clock.runUntil(mustStop, this.#startMs + this.#options.timeoutMs - clock.now())) return
      const hints = 'If it awaits real I/O, wrap that in sim.outside(). Calls on a killed database never settle.'
      this.#fail(new Error(`The scenario did not end. ${hints}`))
    } catch (error) {
      // The scenario's own timers report their errors themselves.
      this.#fail(bug(messageOf(error), error))
    }
  }

  /** The calls resolve in the order in which they were made, whichever work ends first. */
  async #runOutside(): Promise<void> {
    this.#phase = 'outside'
    const calls = this.#outsideCalls.splice(0)
    await new Promise<void>((resolve) => {
      this.#onThrown = resolve
      const results = calls.map(async ({ work }) => work())
      void Promise.allSettled(results).then(() => resolve())
      for (const [i, call] of calls.entries()) this.#cluster.clock.defer(() => call.resolve(results[i]!))
    })
  }

  #simulation(): Simulation {
    const faults = new RandomFaultInjector({
      cluster: this.#cluster,
      groups: this.#options.faults,
      clients: () => this.#databases.liveClients(),
      onFault: (kind, where, durationMs) => this.#note(kind, where, durationMs),
    })
    return {
      seed: this.#options.seed,
      nodes: [...this.#machines.keys()],
      connect: (options) => this.#databases.connect(options),
      kill: (client) => {
        const address = this.#databases.tryKill(client)
        if (address === undefined) throw badRequest('sim.kill() needs a database from sim.connect() of this run')
        this.#note('kill', address)
      },
      heal: () => this.#heal(faults),
      outside: async <T>(work: () => Promise<T>): Promise<T> => {
        if (typeof work !== 'function') throw badRequest('sim.outside() needs a function that starts the work')
        if (this.#phase === 'outside') return work()
        return new Promise((resolve) => this.#outsideCalls.push({ work, resolve } as OutsideCall))
      },
    }
  }

  async #heal(faults: RandomFaultInjector): Promise<void> {
    const cluster = this.#cluster
    const { clock } = cluster
    this.#act('heal', '', () => faults.heal())
    // Wait for that turn, so that the polls follow the restarts.
    await nextTurn(clock)
    for (const endMs = clock.now() + READY_MS; clock.now() < endMs;) {
      await sleep(clock, READY_POLL_MS)
      // The cluster may refuse a wiped machine for good.
      const members = cluster.machines.filter(({ isWiped, status }) => !isWiped || status.kind !== 'failed')
      if (members.length > 0 && members.every(({ node }) => node?.isReady())) return
    }
    throw unavailable('the cluster did not recover; it cannot if most replicas of a range have lost their disks')
  }

  #machineOf(node: SimulatedNode): SimulatedMachine {
    const { address } = node
    const stop = (kind: string, action: () => void) => () => {
      // The machine's databases die at once.
      node.process.kill()
      this.#act(kind, address, action)
    }
    return {
      open: (options) => this.#databases.open(node, options),
      kill: stop('kill', () => node.crash('killed')),
      losePower: stop('power-loss', () => node.crash('power-lost')),
      loseDisks: stop('wipe', () => node.wipe()),
      start: () => this.#act('start', address, () => node.start()),
      pause: () => this.#act('pause', address, () => node.pause()),
      resume: () => this.#act('resume', address, () => node.resume()),
      slowDisk: (extraMs) => {
        if (!Number.isFinite(extraMs) || extraMs < 0) throw badRequest('slowDisk() needs a number of at least 0')
        this.#act('slow-disk', `${address} ${extraMs}`, () => {
          node.syncExtraMs = extraMs
        })
      },
      cutFrom: (...others) => {
        if (others.length === 0 || !others.every((other) => this.#machines.has(other)))
          throw badRequest('cutFrom() needs machines from sim.nodes, each as an argument of its own')
        const { network } = this.#cluster
        for (const { address: to } of others.map((other) => this.#machines.get(other)!)) {
          if (to === address) continue
          this.#act('partition', `${address}>${to} ${to}>${address}`, () => {
            network.block(address, to)
            network.block(to, address)
          })
        }
      },
    }
  }

  /**
   * Acts in a turn of its own, at the same virtual time. The scenario's turn may still have promise
   * jobs of the node, which must not touch its disks after a crash.
   */
  #act(kind: string, where: string, action: () => void): void {
    this.#note(kind, where)
    this.#cluster.clock.defer(action)
  }

  #note(kind: string, where: string, durationMs?: number): void {
    this.#faults.push(this.#line(kind, durationMs === undefined ? where : `${where}, for ${seconds(durationMs)}`))
  }

  #line(subject: string, detail: string): string {
    const at = seconds(this.#cluster.clock.now() - this.#startMs).padStart(9)
    return `${at}  ${subject.padEnd(14)}  ${detail}`.trimEnd()
  }
}

const seconds = (ms: number): string => `${(ms / 1_000).toFixed(3)} s`

function bug(what: string, cause?: unknown): CordilleraError {
  return new CordilleraError('INTERNAL', { detail: `this is a bug of Cordillera, please report it: ${what}`, cause })
}
