import { type LogFields, type Release, SeededRandom } from '@cordillera/base'
import type { BootstrapConfig, ClusterClient, CordilleraNode } from '@cordillera/node'
import { defaultMultiRaftLimits, defaultStoreLimits, type MultiRaftLimits } from '@cordillera/replicas'
import type { MachineClock } from './machine-clock.js'
import { THIS_RELEASE } from './releases.js'
import { type NodeChecks, SimulatedNode } from './simulated-node.js'
import type { TraceHasher } from './trace-hasher.js'
import { type RunTurns, VirtualClock } from './virtual-clock.js'
import { VirtualCpu } from './virtual-cpu.js'
import { type Delays, VirtualNetwork } from './virtual-network.js'

export interface SimulatedClusterOptions {
  readonly seed: number
  readonly runTurns: RunTurns
  /** Number of initial nodes. Default: 3. */
  readonly nodes?: number
  /** Number of extra machines that can join later. Default: 0. */
  readonly late?: number
  /** Initial ranges besides the system range. Default: 4. */
  readonly ranges?: number
  /** All nodes share one host name and one CPU. */
  readonly isOneHost?: boolean
  readonly limits?: Partial<MultiRaftLimits>
  readonly segmentBytes?: number
  /** The size of a quiet log's segments. Default: `segmentBytes`. */
  readonly smallSegmentBytes?: number | undefined
  /** Only for a single node without checks, because it may lose committed entries. */
  readonly skipsSyncs?: boolean
  readonly scrubMs?: number
  /** Only for a single node without clients. See `NodeConfig`. */
  readonly hasIdleMode?: boolean
  /** The release that all machines begin with. Default: this one. */
  readonly oldRelease?: Release | undefined
  readonly finalizeAfterMs?: number | undefined
  readonly slowReadMsMax?: number | undefined
  /** The memory for the clients of each node. */
  readonly budgetBytes?: number | undefined
  readonly delays?: Delays
  /** Receives every fault and every log event. */
  readonly onEvent?: ((text: string) => void) | undefined
}

interface Checks extends NodeChecks {
  readonly trace: TraceHasher
}

/** Small enough that a short run sees flushes, compactions and changes of disk health. */
const smallLimits = {
  stateFlushBytes: 8 << 10,
  stateFlushMs: 3_000,
  stateFlushWaitMsMax: 0,
  store: {
    ...defaultStoreLimits,
    slowSyncMs: 100,
    holdMsMin: 1_000,
    flappingHoldMs: 10_000,
    diskReserveBytes: 64 << 10,
  },
} as const

/** Errors that a node may log after a disk fault. */
const BAD_DISK_ERRORS =
  /^error (?:log-failed|state-write-failed|state-damaged|log-damaged|replica-quarantined|replica-damaged|recoveries-not-read .*could not be written|store-stopped .*(?:Raft log|state database)|process-failed .*(?:DISK_FAILED|LOG_DAMAGED|JOIN_REFUSED|EIO: ))/
/** Errors that a node may log after its disks were rolled back. */
const ROLLBACK_ERRORS = /^error (?:store-stopped|process-failed) .*(?:knows a later state|log is older than the state)/
/** Errors that the older release may log once an upgrade is finalized. */
const TOO_OLD_ERRORS = /^error (?:store-stopped|process-failed) .*(?:Start|Install) 2\.0\.0/

/** A `connect()` client that several workloads share. */
export interface SharedClient {
  readonly address: string
  readonly client: ClusterClient
  readonly clock: MachineClock
}

const DAY_MS = 24 * 3_600_000

/**
 * Machines, network and time, all driven by one seed. The first machine bootstraps the cluster.
 *
 * Without `checks`, it serves the tests of applications. Nodes then have the limits of production,
 * and only their errors are reported.
 */
export class VirtualCluster {
  readonly clock: VirtualClock
  readonly network: VirtualNetwork
  readonly machines: readonly SimulatedNode[]
  readonly oldRelease: Release
  readonly sharedClients: SharedClient[] = []
  readonly #random: SeededRandom
  readonly #initialNodeCount: number
  readonly #trace: TraceHasher | undefined
  readonly #onEvent: SimulatedClusterOptions['onEvent']
  /** Unexpected errors. Each one is a bug. */
  readonly failures: string[] = []

  constructor(options: SimulatedClusterOptions, checks?: Checks) {
    const { seed, nodes = 3, late = 0, ranges = 4, segmentBytes = 32 << 10, delays, scrubMs = DAY_MS } = options
    this.#random = new SeededRandom(seed)
    this.#onEvent = options.onEvent
    this.#initialNodeCount = nodes
    this.oldRelease = options.oldRelease ?? THIS_RELEASE
    this.#trace = checks?.trace
    this.clock = new VirtualClock({ runTurns: options.runTurns })
    this.network = new VirtualNetwork({ clock: this.clock, random: this.fork(), trace: this.#trace, delays })
    const addresses = Array.from({ length: nodes + late }, (_, i) =>
      options.isOneHost ? `machine:${7000 + i}` : `machine-${i + 1}:7000`,
    )
    const sharedCpu = options.isOneHost ? new VirtualCpu(this.clock) : undefined
    const limits = { ...defaultMultiRaftLimits, ...(checks && smallLimits), ...options.limits }
    this.machines = addresses.map((address, i) => {
      const bootstrap: BootstrapConfig =
        i === 0
          ? { kind: 'init', nodes, ranges, evidence: 'none', listenMs: 0, addresses: [] }
          : { kind: 'join', addresses: i < nodes ? [addresses[0]!] : addresses.slice(0, nodes) }
      const others = addresses.slice(0, nodes).filter((one) => one !== address)
      const bootstrapAfterWipe: BootstrapConfig = i === 0 ? { kind: 'join', addresses: others } : bootstrap
      const onEvent = (level: string, event: string, fields?: LogFields): void => {
        if (checks === undefined && level !== 'error') return
        const text = `${level} ${event}${fields === undefined ? '' : ` ${JSON.stringify(fields)}`}`
        checks?.upgradeChecker.onEvent(address, machine.release, event, fields)
        const isExpected =
          (checks?.upgradeChecker.isFinalizing && machine.release === this.oldRelease && TOO_OLD_ERRORS.test(text)) ||
          (machine.hasBadDisk && BAD_DISK_ERRORS.test(text)) ||
          (machine.isStartingOnFullDisk && BAD_DISK_ERRORS.test(text)) ||
          (machine.isOutdated && ROLLBACK_ERRORS.test(text)) ||
          (event === 'peer-outdated' && this.machines.some(({ isOutdated }) => isOutdated))
        if (level === 'error' && !isExpected) this.failures.push(`${this.clock.now()} ${address} ${text}`)
        // Errors contain stack traces, whose file paths must not affect the trace hash.
        this.note(`${address} ${text}`, `${address} ${level === 'error' ? event : text}`)
      }
      const machine: SimulatedNode = new SimulatedNode({
        clock: this.clock,
        host: this.network.host(address),
        cpu: sharedCpu ?? new VirtualCpu(this.clock),
        random: this.fork(),
        bootstrap,
        bootstrapAfterWipe,
        limits,
        segmentBytes,
        smallSegmentBytes: options.smallSegmentBytes ?? segmentBytes,
        skipsSyncs: options.skipsSyncs,
        scrubMs,
        hasIdleMode: options.hasIdleMode,
        finalizeAfterMs: options.finalizeAfterMs,
        slowReadMsMax: options.slowReadMsMax,
        budgetBytes: options.budgetBytes ?? 256 << 20,
        checks,
        onEvent,
      })
      machine.installed = this.oldRelease
      return machine
    })
  }

  /** Derives an independent random source from the seed. */
  fork(): SeededRandom {
    return new SeededRandom(this.#random.u32() * 2 ** 20 + this.#random.below(2 ** 20))
  }

  /** Reports `text` to `onEvent` and adds `traced` to the trace hash. */
  note(text: string, traced = text): void {
    this.#trace?.noteText(`${this.clock.now()} ${traced}`)
    this.#onEvent?.(`${this.clock.now().toFixed(3)} ${text}`)
  }

  /** The nodes that are up. */
  nodes(): CordilleraNode[] {
    return this.machines.flatMap(({ node }) => node ?? [])
  }

  /** Starts the initial nodes, but not the late ones. */
  startAll(): void {
    for (const machine of this.machines.slice(0, this.#initialNodeCount)) machine.start()
  }

  /** True if all machines that were ever started are up and connected to each other. */
  isWhole(): boolean {
    const machines = this.machines.filter(({ wasStarted }) => wasStarted)
    return machines.every(({ node }) => node?.metrics().peer_links_up === machines.length - 1)
  }

  /** True if all machines that were ever started are ready. A damaged machine may be down. */
  isReady(): boolean {
    return this.machines.every(({ node, isDamaged, wasStarted }) => node?.isReady() ?? (isDamaged || !wasStarted))
  }

  /** Advances virtual time until the promise settles. Throws after `timeoutMs`. */
  async settle<T>(promise: Promise<T>, timeoutMs: number): Promise<T> {
    let isSettled = false
    const onSettled = (): void => {
      isSettled = true
    }
    promise.then(onSettled, onSettled)
    if (await this.clock.runUntil(() => isSettled, timeoutMs)) return promise
    throw new Error(`the promise did not settle within ${timeoutMs} virtual ms`)
  }
}
