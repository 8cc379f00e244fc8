import { hasCode, type Random, SeededRandom } from '@cordillera/base'
import type { Crash, DiskImage, SimulatedNode } from '../environment/simulated-node.js'
import type { VirtualCluster } from '../environment/virtual-cluster.js'
import { oneOf } from '../random-choice.js'
import { AdminCommandInjector, MOVE_MS_MAX } from './admin-command-injector.js'
import { type CheckedKeys, deposeLeader, tryPickLeader } from './depose-leader.js'
import {
  COMMANDS,
  type DISK_FAULTS,
  type FaultKind,
  NETWORK_FAULTS,
  PROCESS_FAULTS,
  UPGRADE_STEPS,
} from './fault-kinds.js'
import { takeUpgradeStep } from './rollout.js'

/** A fault from before the healing may stop its node only at a later read or sync. */
const SUPERVISED_MS = 5_000
/** An `old-image` fault is skipped if the cluster is not calm within this time. */
const IMAGE_WAIT_MS = 6_000
/** In a calm cluster, all nodes learn each other's latest state within this time. */
const GOSSIP_MS = 1_500
/** Enough for the node to restart and hear from a peer that it has lost data. */
const DETECTION_MS = 3_000
/** Faults that leave a node alive, but keep it from confirming a freeze in time. */
const SICKNESSES = ['disk-full', 'state-stall', 'stall', 'slow-disk', 'narrow'] as const
/** Most merges begin within this time of their command. */
const MERGE_WAIT_MS = 1_000

/** Which faults a schedule injects, how often and for how long. */
export interface FaultMix {
  /** How often each kind of fault occurs, relative to the others. Omitted kinds never occur. */
  readonly frequencies: Readonly<Partial<Record<FaultKind, number>>>
  /** Longest time between the starts of two faults. */
  readonly pauseMsMax: number
  readonly durationMsMax: number
  /** Zero-based positions of faults to skip. The others keep their times and random sources. */
  readonly leftOut?: readonly number[]
  /** During each merge, a follower gets a bad disk or a narrow link. */
  readonly hasSickFollowers?: boolean
  /** Where ranges split. By default, anywhere in the default keyspace. */
  readonly splitKeys?: readonly string[]
}

/** `durationMs` is undefined for a fault that is not undone. */
export type OnFault = (kind: FaultKind, where: string, durationMs: number | undefined) => void

/**
 * Injects random faults and undoes each after a while. Faults may overlap. Each has its own random
 * source, so the shrinker can leave one out without changing the others.
 *
 * Only one machine per run, the victim, suffers permanent disk damage. A quorum therefore keeps all
 * durable data.
 */
export class FaultSchedule {
  readonly #cluster: VirtualCluster
  readonly #random: Random
  readonly #mix: FaultMix
  readonly #deck: readonly FaultKind[]
  readonly #victim: SimulatedNode
  /** Number of faults drawn, including those left out. */
  faultsDrawn = 0
  #isStopped = false
  #isSuspended = false
  #activeFaults = 0
  readonly counts = new Map<string, number>()
  readonly #commands: AdminCommandInjector
  readonly #onFault: OnFault | undefined
  readonly #keys: CheckedKeys | undefined

  /** Only the fault `depose` needs `keys`. */
  constructor(cluster: VirtualCluster, mix: FaultMix, onFault?: OnFault, keys?: CheckedKeys) {
    this.#keys = keys
    this.#onFault = onFault
    this.#cluster = cluster
    this.#random = cluster.fork()
    this.#mix = mix
    this.#deck = Object.entries(mix.frequencies).flatMap(([kind, frequency]) =>
      new Array<FaultKind>(frequency).fill(kind as FaultKind),
    )
    this.#victim = oneOf(this.#random, cluster.machines)
    this.#commands = new AdminCommandInjector(cluster, this.#victim, mix.splitKeys)
  }

  /** The first fault comes within `pauseMsMax`. */
  start(pauseMsMax = this.#mix.pauseMsMax): void {
    if (this.#deck.length === 0) return
    this.#cluster.clock.after(this.#random.below(pauseMsMax), () => {
      if (this.#isStopped) return
      if (this.#isSuspended) return this.start()
      const kind = oneOf(this.#random, this.#deck)
      const random = new SeededRandom(this.#random.u32())
      const position = this.faultsDrawn++
      if (!this.#mix.leftOut?.includes(position)) this.#inject(random, kind)
      this.start()
    })
  }

  /** Stops injecting faults, heals the network, clocks and disks, and restarts stopped nodes. */
  heal(): void {
    this.#isStopped = true
    const { network, machines, sharedClients } = this.#cluster
    network.heal()
    for (const { clock } of sharedClients) clock.resume()
    for (const machine of machines) {
      machine.heal()
      this.#restart(machine)
      this.#supervise(machine, this.#cluster.clock.now() + SUPERVISED_MS)
    }
  }

  /** Moves go on after `heal`. Their learners would come and go while replicas are compared. */
  async waitForMoves(): Promise<void> {
    await this.#cluster.clock.runUntil(() => !this.#commands.isMoving, MOVE_MS_MAX)
  }

  /** Restarts a node that a disk fault stops shortly after healing. */
  #supervise(machine: SimulatedNode, untilMs: number): void {
    const { clock } = this.#cluster
    clock.after(500, () => {
      const { status, hasBadDisk, isWiped } = machine
      // The cluster may have rejected a wiped node for good, or taken it in as a new one.
      if (status.kind === 'failed' && hasBadDisk && (!isWiped || hasCode(status.error, 'DISK_FAILED'))) machine.start()
      if (clock.now() < untilMs) this.#supervise(machine, untilMs)
    })
  }

  /**
   * Retries until the node is up. A node with wiped or outdated disks gets only one attempt,
   * because the cluster may reject it for good.
   */
  #restart(machine: SimulatedNode): void {
    machine.start()
    const { kind } = machine.status
    const isRefused = kind !== 'closing' && (machine.isWiped || machine.isOutdated)
    if (kind !== 'up' && !isRefused) this.#cluster.clock.after(100, () => this.#restart(machine))
  }

  #note(kind: FaultKind, where: string, durationMs?: number): void {
    this.#onFault?.(kind, where, durationMs)
    this.counts.set(kind, (this.counts.get(kind) ?? 0) + 1)
    this.#cluster.note(`fault ${this.faultsDrawn - 1} ${kind} ${where}`)
  }

  #inject(random: Random, kind: FaultKind): void {
    const machine = oneOf(random, this.#cluster.machines)
    if (isOneOf(NETWORK_FAULTS, kind)) this.#injectNetwork(random, kind, machine)
    else if (kind === 'narrow') this.#narrow(random, machine)
    else if (kind === 'depose') this.#depose(random)
    else if (kind === 'slow-lookup') this.#slowLookUps(random, machine)
    else if (isOneOf(PROCESS_FAULTS, kind)) this.#injectProcess(random, kind, machine)
    else if (isOneOf(COMMANDS, kind)) {
      const begun = this.#commands.begin(kind, machine, random)
      if (begun !== undefined) this.#note(kind, begun)
      if (begun !== undefined && kind === 'merge' && this.#mix.hasSickFollowers)
        this.#sickenFollower(random, this.#cluster.clock.now() + MERGE_WAIT_MS)
    } else if (isOneOf(UPGRADE_STEPS, kind)) {
      const target = takeUpgradeStep(this.#cluster, kind, random)
      if (target !== undefined) this.#until(random, kind, target.address, () => this.#restart(target))
    } else this.#injectDisk(random, kind, machine)
  }

  /** Waits until a merge has passed its check. Independent faults rarely hit those milliseconds. */
  #sickenFollower(random: Random, deadlineMs: number): void {
    const { clock, machines } = this.#cluster
    if (this.#isStopped || this.#isSuspended || clock.now() > deadlineMs) return
    const merge = machines
      .flatMap(({ replicas }) => replicas.map(({ descriptor }) => descriptor.merge))
      .find((state) => state?.kind === 'absorbing')
    const rightId = merge?.kind === 'absorbing' ? merge.rightId : undefined
    const followers = machines.filter(({ replicas }) =>
      replicas.some(({ descriptor, core }) => descriptor.rangeId === rightId && core.role !== 'leader'),
    )
    if (followers.length === 0) {
      clock.after(2, () => this.#sickenFollower(random, deadlineMs))
      return
    }
    const [kind, follower] = [oneOf(random, SICKNESSES), oneOf(random, followers)]
    this.counts.set('sick-follower', (this.counts.get('sick-follower') ?? 0) + 1)
    if (kind === 'narrow') this.#narrow(random, follower)
    else this.#injectDisk(random, kind, follower)
  }

  #injectNetwork(random: Random, kind: (typeof NETWORK_FAULTS)[number], { address: from }: SimulatedNode): void {
    const others = this.#cluster.machines.map(({ address }) => address).filter((address) => address !== from)
    const to = oneOf(random, others)
    const inward = others.map((other) => [other, from] as const)
    const outward = others.map((other) => [from, other] as const)
    switch (kind) {
      case 'partition':
        this.#block(random, kind, bothWays(from, to))
        break
      case 'halves':
      case 'bridge':
        this.#separate(random, kind, [...others, ...this.#cluster.sharedClients.map(({ address }) => address)], from)
        break
      case 'one-way':
        this.#block(random, kind, [[from, to]])
        break
      case 'isolate':
        this.#block(random, kind, oneOf(random, [inward, outward, [...inward, ...outward]]))
        break
      case 'slow':
        this.#slow(random, kind, from, to, 1 + random.below(oneOf(random, [20, 600])))
        break
      case 'clog':
        this.#slow(random, kind, from, to, 1_000 + random.below(4_000))
        break
      case 'reset':
        this.#cluster.network.reset(from, to)
        this.#note(kind, `${from} ${to}`)
    }
  }

  #depose(random: Random): void {
    const [cluster, keys] = [this.#cluster, this.#keys]
    const leader = tryPickLeader(cluster, random)
    if (leader === undefined || keys === undefined) return
    this.#note('depose', leader.address)
    this.#activeFaults++
    void deposeLeader(leader, { cluster, random, keys, isHealed: () => this.#isStopped }).then(
      () => this.#activeFaults--,
    )
  }

  /** The clients write small values, so only a very low bandwidth fills a queue. */
  #narrow(random: Random, { address: from }: SimulatedNode): void {
    const { network, machines } = this.#cluster
    const { address: to } = oneOf(random, machines)
    const bytesPerMs = oneOf(random, [4, 16, 125])
    const queues = { queueMs: oneOf(random, [5, 50, 400]), sendBufferBytes: oneOf(random, [4, 256]) << 10 }
    const set = (limit: number): void =>
      from === to ? network.narrowHost(from, limit, queues) : network.narrow(from, to, limit, queues)
    set(bytesPerMs)
    const where = from === to ? from : `${from}>${to}`
    this.#until(random, 'narrow', `${where} ${bytesPerMs}`, () => set(Number.POSITIVE_INFINITY))
  }

  /** Look-ups matter only to a dial, so the machine also loses a connection. */
  #slowLookUps(random: Random, machine: SimulatedNode): void {
    const { network, machines } = this.#cluster
    const hosts = oneOf(random, [[machine], machines]).map(({ address }) => network.host(address))
    const lookUpMs = oneOf(random, [400, 5_000])
    for (const host of hosts) host.lookUpMs = lookUpMs
    network.reset(machine.address, oneOf(random, machines).address)
    this.#until(random, 'slow-lookup', `${hosts.map(({ address }) => address).join(' ')} ${lookUpMs}`, () => {
      for (const host of hosts) host.lookUpMs = 0
    })
  }

  /** The machine `between` joins one side, or reaches both as a bridge. */
  #separate(random: Random, kind: 'halves' | 'bridge', others: readonly string[], between: string): void {
    const left = others.filter(() => random.below(2) === 0)
    const right = others.filter((address) => !left.includes(address))
    if (kind === 'halves') left.push(between)
    const ways = left.flatMap((a) => right.flatMap((b) => bothWays(a, b)))
    if (ways.length > 0) this.#block(random, kind, ways)
  }

  #injectProcess(random: Random, kind: (typeof PROCESS_FAULTS)[number], machine: SimulatedNode): void {
    const { address, clock } = machine
    switch (kind) {
      case 'kill':
        this.#crash(random, kind, machine, 'killed')
        break
      case 'kill-all':
        for (const each of this.#cluster.machines) this.#crash(random, kind, each, 'killed')
        break
      case 'close':
        machine.close()
        this.#until(random, kind, address, () => this.#restart(machine))
        break
      case 'pause':
        machine.pause()
        this.#until(random, kind, address, () => machine.resume())
        break
      case 'drift': {
        const rate = 0.8 + random.below(400) / 1_000
        clock.drift(rate)
        this.#until(random, kind, `${address} ${rate}`, () => clock.drift(1))
        break
      }
      case 'clock-jump': {
        const offsetMs = (random.below(2_000) - 1_000) * 1_000
        clock.jump(offsetMs)
        this.#until(random, kind, `${address} ${offsetMs}`, () => clock.jump(0))
      }
    }
  }

  #injectDisk(random: Random, kind: (typeof DISK_FAULTS)[number], machine: SimulatedNode): void {
    const { address } = machine
    switch (kind) {
      case 'power-loss':
        this.#crash(random, kind, machine, 'power-lost')
        break
      case 'power-loss-all':
        for (const each of this.#cluster.machines) this.#crash(random, kind, each, 'power-lost')
        break
      case 'stall':
        machine.stallSyncs()
        this.#until(random, kind, address, () => machine.releaseSyncs())
        break
      case 'slow-disk':
        machine.syncExtraMs = 5 + random.below(200)
        this.#until(random, kind, `${address} ${machine.syncExtraMs}`, () => {
          machine.syncExtraMs = 0
        })
        break
      case 'disk-error':
        machine.failDisk(machine.logDisk, oneOf(random, ['write', 'sync'] as const))
        this.#until(random, kind, address, () => this.#restart(machine))
        break
      case 'disk-full':
        machine.fillDisk(random.below(100 << 10))
        this.#until(random, kind, address, () => {
          machine.emptyDisk()
          this.#restart(machine)
        })
        break
      case 'state-error':
        machine.failState()
        this.#until(random, kind, address, () => {
          machine.engine.failWrites(undefined)
          this.#restart(machine)
        })
        break
      case 'state-stall':
        machine.engine.stallWrites()
        this.#until(random, kind, address, () => machine.releaseState())
        break
      case 'identity-error':
        // A node writes its identity when it starts.
        machine.crash('killed')
        machine.failDisk(machine.identityDisk, oneOf(random, ['write', 'sync'] as const))
        machine.start()
        this.#until(random, kind, address, () => this.#restart(machine))
        break
      case 'rot':
        if (!this.#isVictimBeingReplaced()) this.#rot(random)
        break
      case 'state-rot':
        if (this.#isVictimBeingReplaced() || this.#victim.status.kind === 'down') break
        this.#until(random, kind, `${this.#victim.address} ${this.#victim.rotState(random)}`, () => {
          this.#restart(this.#victim)
        })
        break
      case 'wipe':
        if (this.#isVictimBeingReplaced()) break
        this.#victim.wipe()
        this.#until(random, kind, this.#victim.address, () => this.#victim.start())
        break
      case 'old-image':
        if (!this.#isVictimBeingReplaced()) this.#scheduleRollback(random)
    }
  }

  /**
   * A wiped victim rejoins as a new node. Until its old replicas are replaced, a range may have
   * voters on both the old and the new node. More damage would cost that range two voters.
   */
  #isVictimBeingReplaced(): boolean {
    if (!this.#victim.isWiped) return false
    const { machines } = this.#cluster
    const present = new Set(machines.map(({ node }) => node?.identity.nodeId))
    const replicas = machines.flatMap(({ descriptors }) => descriptors.flatMap((range) => range.replicas))
    return replicas.some(({ nodeId }) => !present.has(nodeId))
  }

  /**
   * Copies the victim's disks and rolls them back a few seconds later. Peers can detect a rollback
   * only if they have seen a later state, so the rollback waits for a calm period. Other faults are
   * suspended until it is detected.
   */
  #scheduleRollback(random: Random): void {
    const victim = this.#victim
    if (victim.node === undefined || victim.isDamaged) return
    const image = victim.image()
    const before = victim.logDisk.lastWrittenThrough
    const { clock } = this.#cluster
    clock.after(500 + random.below(3_000), () => {
      if (this.#isStopped || victim.isDamaged) return
      this.#isSuspended = true
      const deadlineMs = clock.now() + IMAGE_WAIT_MS
      let since = clock.now()
      let writtenAt = victim.logDisk.lastWrittenThrough
      const whenCalm = (): void => {
        const isCalm = !this.#isStopped && this.#activeFaults === 0 && this.#cluster.isWhole()
        if (!isCalm) {
          since = clock.now()
          writtenAt = victim.logDisk.lastWrittenThrough
        }
        // A machine without replicas writes nothing, so it has nothing to lose.
        const hasWritten = writtenAt !== before
        if (isCalm && hasWritten && clock.now() - since >= GOSSIP_MS) this.#rollBack(random, image, writtenAt)
        else if (this.#isStopped || clock.now() > deadlineMs) this.#isSuspended = false
        else clock.after(100, whenCalm)
      }
      whenCalm()
    })
  }

  #rollBack(random: Random, image: DiskImage, writtenAt: SimulatedNode['logDisk']['lastWrittenThrough']): void {
    const victim = this.#victim
    const isEndLost = random.below(2) === 0 && victim.tryTruncateLog(writtenAt)
    if (!isEndLost) victim.restore(image)
    this.#note('old-image', `${victim.address} ${isEndLost ? 'end of the log' : 'all'}`)
    const { clock } = this.#cluster
    const deadlineMs = clock.now() + DETECTION_MS
    const untilDetected = (): void => {
      if (victim.status.kind === 'failed') this.#isSuspended = false
      else if (clock.now() < deadlineMs) clock.after(10, untilDetected)
      else this.#cluster.failures.push(`the old image of ${victim.address} was not detected`)
    }
    untilDetected()
  }

  /** The node notices the damage when it next reads that part of the log, or when it restarts. */
  #rot(random: Random): void {
    const where = this.#victim.rot(random)
    if (where === undefined) return
    this.#note('rot', `${this.#victim.address} ${where}`)
    if (random.below(2) === 0) this.#crash(random, 'kill', this.#victim, 'killed')
  }

  /** Records a fault and undoes it after a random time, unless `heal` comes first. */
  #until(random: Random, kind: FaultKind, where: string, undo: () => void): void {
    const durationMs = 50 + random.below(this.#mix.durationMsMax)
    this.#note(kind, where, durationMs)
    this.#activeFaults++
    this.#cluster.clock.after(durationMs, () => {
      this.#activeFaults--
      if (!this.#isStopped) undo()
    })
  }

  #crash(random: Random, kind: FaultKind, machine: SimulatedNode, how: Crash): void {
    machine.crash(how)
    this.#until(random, kind, machine.address, () => machine.start())
  }

  #slow(random: Random, kind: FaultKind, from: string, to: string, extraMs: number): void {
    const { network } = this.#cluster
    network.slow(from, to, extraMs)
    this.#until(random, kind, `${from} ${to} ${extraMs}`, () => network.slow(from, to, 0))
  }

  #block(random: Random, kind: FaultKind, ways: readonly (readonly [string, string])[]): void {
    const { network } = this.#cluster
    for (const [from, to] of ways) network.block(from, to)
    this.#until(random, kind, ways.map((way) => way.join('>')).join(' '), () => {
      for (const [from, to] of ways) network.unblock(from, to)
    })
  }
}

const bothWays = (a: string, b: string) => [[a, b] as const, [b, a] as const]

function isOneOf<T extends string>(kinds: readonly T[], kind: string): kind is T {
  return (kinds as readonly string[]).includes(kind)
}
