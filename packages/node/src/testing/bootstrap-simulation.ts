import { type Clock, CordilleraError, type Logger, PROTOCOL_NEWEST, SeededRandom, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { Transport } from '@cordillera/rpc'
import { type CrashRetention, MemoryDisk } from '@cordillera/storage'
import type { BootstrapConfig } from '../config.js'
import { ClusterBootstrap, type MemberIdentity } from '../joining/cluster-bootstrap.js'
import { decodeIdentity, type Identity } from '../joining/identity.js'

/**
 * A seeded simulation of machines that only run {@link ClusterBootstrap}. A process can crash at
 * any moment, and its pending operations then never complete.
 */
export class BootstrapSimulation {
  readonly clock = new ManualClock()
  readonly random: SeededRandom
  readonly machines: SimulatedBootstrapMachine[]
  /** Drops one in this many messages, or none if 0. */
  lossOneIn = 0
  localityOf = (address: string): string => `rack=${address}`

  constructor(options: { readonly seed: number; readonly machines: number }) {
    this.random = new SeededRandom(options.seed)
    this.machines = Array.from(
      { length: options.machines },
      (_, i) => new SimulatedBootstrapMachine(this, `node-${i + 1}:7100`),
    )
  }

  async until(condition: () => boolean, what: string, eventsMax = 20_000): Promise<void> {
    for (let event = 0; event < eventsMax; event++) {
      if (condition()) return
      if ((await this.clock.next()) || condition()) continue
      throw new Error(`ran out of events before ${what}`)
    }
    throw new Error(`reached the event limit before ${what}`)
  }

  /** Runs pending promise jobs and one event. */
  next(): Promise<boolean> {
    return this.clock.next()
  }

  identities(): (Identity | undefined)[] {
    return this.machines.map((machine) => machine.identity())
  }

  deliver(from: SimulatedBootstrapProcess, address: string, body: Uint8Array, timeoutMs: number): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      const isLost = (): boolean => this.lossOneIn > 0 && this.random.below(this.lossOneIn) === 0
      const whenAlive = (process: SimulatedBootstrapProcess, action: () => void): void => {
        this.clock.after(1 + this.random.below(20), () => {
          if (process.isAlive) action()
        })
      }
      const fail = (): void => reject(new CordilleraError('UNAVAILABLE', { detail: `no answer from ${address}` }))
      this.clock.after(timeoutMs, () => from.isAlive && fail())
      const asked = this.machines.find((machine) => machine.address === address)?.process
      if (asked === undefined || isLost()) return whenAlive(from, fail)
      const answer = (settle: () => void): void => {
        if (asked.isAlive && !isLost()) whenAlive(from, settle)
      }
      whenAlive(asked, () => {
        asked.bootstrap.onOneShot(Uint8Array.from(body)).then(
          (bytes) => answer(() => resolve(Uint8Array.from(bytes))),
          (error) => answer(() => reject(error)),
        )
      })
    })
  }
}

export class SimulatedBootstrapMachine {
  readonly address: string
  disk: MemoryDisk
  readonly #world: BootstrapSimulation
  process: SimulatedBootstrapProcess | undefined

  constructor(world: BootstrapSimulation, address: string) {
    this.#world = world
    this.address = address
    this.disk = new MemoryDisk({ clock: world.clock })
  }

  /** The number of disk operations so far. */
  get operations(): number {
    return Object.values(this.disk.counts).reduce((sum, count) => sum + count, 0)
  }

  start(bootstrap: BootstrapConfig): SimulatedBootstrapProcess {
    if (this.process !== undefined) throw new Error('a process is already running')
    this.process = new SimulatedBootstrapProcess(this.#world, this, bootstrap)
    return this.process
  }

  /** Kills the process. `keep` decides which unsynced writes survive. */
  crash(keep: CrashRetention): void {
    if (this.process !== undefined) this.process.isAlive = false
    this.process = undefined
    this.disk.crash({ keep })
  }

  replaceDisk(): void {
    this.crash('all')
    this.disk = new MemoryDisk({ clock: this.#world.clock })
  }

  /** The current contents of the file, durable or not. Throws if they are invalid. */
  identity(): Identity | undefined {
    return this.disk.names().includes('identity') ? decodeIdentity(this.disk.contents('identity')) : undefined
  }
}

export class SimulatedBootstrapProcess {
  readonly bootstrap: ClusterBootstrap
  readonly events: string[] = []
  isAlive = true
  member: MemberIdentity | undefined
  error: unknown

  constructor(world: BootstrapSimulation, machine: SimulatedBootstrapMachine, bootstrap: BootstrapConfig) {
    const note = (event: string): number => this.events.push(event)
    const logger: Logger = { ...silentLogger, info: note, warn: note, error: note }
    const transport = {
      sendOneShot: (address: string, body: Uint8Array, timeoutMs: number) =>
        world.deliver(this, address, body, timeoutMs),
    } as Transport
    const { address } = machine
    const config = {
      bootstrap,
      peerAddress: address,
      httpAddress: `http.${address}`,
      locality: world.localityOf(address),
    }
    this.bootstrap = new ClusterBootstrap(
      { release: { name: 'test', newest: PROTOCOL_NEWEST }, ...config },
      {
        clock: this.#processClock(world.clock),
        random: new SeededRandom(world.random.u32()),
        identityDisk: machine.disk,
        transport,
        logger,
      },
    )
    this.bootstrap.run().then(
      (member) => {
        this.member = member
      },
      (error) => {
        this.error = error
      },
    )
  }

  #processClock(clock: Clock): Clock {
    return {
      now: () => clock.now(),
      upMs: () => clock.upMs(),
      wallMs: () => clock.wallMs(),
      after: (delayMs, callback) => clock.after(delayMs, () => this.isAlive && callback()),
      defer: (callback) => clock.defer(() => this.isAlive && callback()),
    }
  }
}
