import { CordilleraError, type Key, type NodeId, type Random, type RangeId } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { type Descriptor, keyAtFraction, keyspacePrefix, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { SimulatedNode } from '../environment/simulated-node.js'
import type { VirtualCluster } from '../environment/virtual-cluster.js'
import { oneOf } from '../random-choice.js'
import type { COMMANDS } from './fault-kinds.js'

type Command = (typeof COMMANDS)[number]

type Attempt = (node: CordilleraNode) => Promise<void>

/** About one election timeout, so that faults often interrupt an operation halfway. */
const ATTEMPT_MS = 1_000
/**
 * A move is abandoned after this time. It bypasses the placement driver, which removes learners
 * that it did not add, so the two could otherwise undo each other's work forever.
 */
export const MOVE_MS_MAX = 30_000
/** Spreads the recommission over all stages of a decommission, which takes seconds. */
const RECOMMISSION_MS_MAX = 8_000
/** More ranges slow a run down without finding more bugs. */
const RANGES_MAX = 16

/**
 * Issues admin commands, one at a time per range or node. A command is retried through any live
 * node until it succeeds or becomes impossible, even after the faults are healed.
 */
export class AdminCommandInjector {
  readonly #cluster: VirtualCluster
  /** This machine's disks may be damaged, so no replica moves to or from it. */
  readonly #victim: SimulatedNode
  readonly #splitKeys: readonly Key[] | undefined
  readonly #running = new Map<string, Attempt>()
  readonly #moves = new WeakSet<Attempt>()

  constructor(cluster: VirtualCluster, victim: SimulatedNode, splitKeys?: readonly Key[]) {
    this.#cluster = cluster
    this.#victim = victim
    this.#splitKeys = splitKeys
  }

  /** True while a move may still add a learner. */
  get isMoving(): boolean {
    return [...this.#running.values()].some((attempt) => this.#moves.has(attempt))
  }

  /** Starts a command and returns its description, or undefined if it does not apply. */
  begin(kind: Command, machine: SimulatedNode, random: Random): string | undefined {
    if (kind === 'decommission') return this.#decommission(machine, random)
    const replica = machine.replicas.at(random.below(Math.max(1, machine.replicas.length)))
    if (replica === undefined || this.#running.has(rangeName(replica.descriptor.rangeId))) return undefined
    const { descriptor } = replica
    if (kind === 'merge') return this.#merge(descriptor, random)
    if (kind === 'transfer') return this.#transfer(descriptor, random)
    return kind === 'move' ? this.#move(descriptor, random) : this.#split(descriptor, random)
  }

  /** Some merges are aborted or abandoned halfway. */
  #merge({ rangeId: leftId, end: key }: Descriptor, random: Random): string | undefined {
    const right = this.#cluster.machines.flatMap(({ replicas }) => replicas).find((one) => one.descriptor.start === key)
    if (key === null || leftId === SYSTEM_RANGE_ID || right === undefined) return undefined
    const { rangeId: rightId } = right.descriptor
    const attemptsMax = 1 + random.below(8)
    const ending = oneOf(random, ['finish', 'abort', 'abandon'] as const)
    let attempt: number | undefined
    let attempts = 0
    this.#attempt(rangeName(leftId), async (node) => {
      attempt ??= await node.operations.mergeAttempts.allocate()
      const goal = { leftId, rightId, key, attempt }
      if (ending === 'finish' || ++attempts <= attemptsMax) return node.operations.merger.merge(goal, ATTEMPT_MS)
      if (ending === 'abort') await node.operations.merger.abort(goal, ATTEMPT_MS)
    })
    return `range ${leftId} with ${rightId}`
  }

  #move({ rangeId, replicas }: Descriptor, random: Random): string | undefined {
    const isFree = (nodeId: number): boolean => replicas.every((member) => member.nodeId !== nodeId)
    const goodNodes = this.#cluster.nodes().flatMap((node) => (node === this.#victim.node ? [] : node.identity.nodeId))
    const sources = replicas.filter(({ nodeId, type }) => type === 'voter' && goodNodes.includes(nodeId))
    const targets = goodNodes.filter(isFree)
    if (sources.length === 0 || targets.length === 0) return undefined
    const { replicaId } = oneOf(random, sources)
    const nodeId = oneOf(random, targets)
    const { clock } = this.#cluster
    const untilMs = clock.now() + MOVE_MS_MAX
    const move: Attempt = async (node) => {
      if (clock.now() < untilMs) await node.operations.replicaChanger.replace(rangeId, replicaId, nodeId, ATTEMPT_MS)
    }
    this.#moves.add(move)
    this.#attempt(rangeName(rangeId), move)
    return `replica ${replicaId} of range ${rangeId} to node ${nodeId}`
  }

  #transfer({ rangeId, replicas }: Descriptor, random: Random): string | undefined {
    const voters = replicas.filter(({ type }) => type === 'voter')
    if (voters.length < 2) return undefined
    const { nodeId } = oneOf(random, voters)
    this.#attempt(rangeName(rangeId), (node) => node.operations.replicaChanger.transfer(rangeId, nodeId, ATTEMPT_MS))
    return `leadership of range ${rangeId} to node ${nodeId}`
  }

  #split({ rangeId, epoch, start, end }: Descriptor, random: Random): string | undefined {
    const ranges = new Set(this.#cluster.machines.flatMap(({ descriptors }) => descriptors.map((one) => one.rangeId)))
    if (rangeId === SYSTEM_RANGE_ID || ranges.size >= RANGES_MAX) return undefined
    const inside = this.#splitKeys?.filter((key) => key > start && (end === null || key < end))
    if (inside?.length === 0) return undefined
    const key = inside ? oneOf(random, inside) : keyspacePrefix('default') + keyAtFraction(random.below(1_000) / 1_000)
    let rightId: RangeId | undefined
    this.#attempt(rangeName(rangeId), async (node) => {
      rightId ??= await node.operations.rangeIds.allocate()
      await node.operations.splitter.split({ rangeId, version: epoch.version, key, rightId }, ATTEMPT_MS)
    })
    return `range ${rangeId} at ${key}`
  }

  #decommission(machine: SimulatedNode, random: Random): string | undefined {
    const nodeId = machine.node?.identity.nodeId
    const backMs = 500 + random.below(RECOMMISSION_MS_MAX)
    const name = `node ${nodeId}`
    if (nodeId === undefined || this.#running.has(name)) return undefined
    this.#attempt(name, async ({ placement }) => {
      await placement.startOperator({ kind: 'decommission', nodeId })
    })
    this.#cluster.clock.after(backMs, () => this.#recommission(name, machine, nodeId))
    return name
  }

  /** Never finishes, because a delayed decommission request may still reach the driver. */
  #recommission(name: string, machine: SimulatedNode, nodeId: NodeId): void {
    let wasAccepted = false
    const again = new CordilleraError('UNAVAILABLE', { detail: `${name} may still be decommissioned` })
    this.#attempt(name, async ({ placement }) => {
      if (wasAccepted && machine.node?.isReady()) throw again
      await placement.startOperator({ kind: 'recommission', nodeId }).catch(() => Promise.reject(again))
      wasAccepted = true
      throw again
    })
  }

  #attempt(name: string, attempt: Attempt): void {
    this.#running.set(name, attempt)
    this.#retry(name, attempt)
  }

  /** Retries on a timer, because the node may die without answering. */
  #retry(name: string, attempt: Attempt): void {
    if (this.#running.get(name) !== attempt) return
    this.#cluster.clock.after(ATTEMPT_MS, () => this.#retry(name, attempt))
    const [node] = this.#cluster.nodes()
    if (node === undefined) return
    const finish = (): void => {
      if (this.#running.get(name) === attempt) this.#running.delete(name)
    }
    attempt(node).then(finish, (error) => {
      // The range has changed, or the target already has a replica.
      if (error instanceof CordilleraError && (error.code === 'CONFLICT' || error.code === 'BAD_REQUEST')) finish()
    })
  }
}

function rangeName(rangeId: RangeId): string {
  return `range ${rangeId}`
}
