import * as fc from 'fast-check'
import { type ConfChangeStep, isJoint, peersOf } from '../configuration.js'
import type { VirtualCluster } from './virtual-cluster.js'
import type { VirtualReplica } from './virtual-replica.js'

/** How often a random schedule picks each action. An action that cannot run is skipped. */
export type Weights = { readonly [Kind in ActionKind]?: number }

export interface Action {
  readonly kind: ActionKind
  readonly a: number
  readonly b: number
}

export function scheduleOf(weights: Weights, length: { minLength: number; maxLength: number }): fc.Arbitrary<Action[]> {
  const kinds = Object.entries(weights).map(([kind, weight]) => ({
    weight,
    arbitrary: fc.constant(kind as ActionKind),
  }))
  const action = fc.record({ kind: fc.oneof(...kinds), a: fc.nat(1 << 16), b: fc.nat(1 << 16) })
  return fc.array(action, { ...length, size: 'max' })
}

export function runSchedule(cluster: VirtualCluster, actions: readonly Action[]): void {
  const { replicas } = cluster
  actions.forEach(({ kind, a, b }, serial) => {
    const [replica, other] = [replicas[a % replicas.length]!, replicas[b % replicas.length]!]
    runs[kind]({ cluster, replica, other, a, b, serial })
  })
}

/** The random numbers `a` and `b` pick `replica` and `other`, which may be the same replica. */
interface Draw {
  readonly cluster: VirtualCluster
  readonly replica: VirtualReplica
  readonly other: VirtualReplica
  readonly a: number
  readonly b: number
  readonly serial: number
}

type Run = (draw: Draw) => void

/** Runs on the picked replica, if it is running. */
function onOne(run: Run): Run {
  return (draw) => {
    const { cluster, replica } = draw
    if (cluster.isRunning(replica)) cluster.step(replica, () => run(draw))
  }
}

function onAll(run: Run): Run {
  return (draw) => {
    for (const replica of draw.cluster.running) run({ ...draw, replica })
  }
}

/** Runs on every replica that considers itself the leader. There may be several. */
function onLeaders(run: Run): Run {
  return (draw) => {
    for (const replica of draw.cluster.running) if (replica.group.role === 'leader') run({ ...draw, replica })
  }
}

function onSnapshot(run: (draw: Draw, position: number) => void): Run {
  return (draw) => {
    const { length } = draw.cluster.snapshots
    if (length > 0) run(draw, draw.b % length)
  }
}

const propose: Run = ({ cluster, replica, serial }) => {
  cluster.step(replica, () => cluster.propose(replica, `command ${serial} ${replica.id}`))
}
const read: Run = ({ cluster, replica }) => cluster.step(replica, () => cluster.read(replica))
const changeOne: Run = ({ cluster, replica, a, b }) => cluster.step(replica, () => change(cluster, replica, a, b))
const crash: Run = ({ cluster, replica }) => cluster.crash(replica)
const pause: Run = ({ cluster, replica }) => cluster.paused.add(replica.id)
const transfer: Run = ({ cluster, replica, other }) => {
  cluster.step(replica, ({ group }) => group.transferLeadership(other.id))
}
const leaderUnreachable: Run = ({ cluster, replica }) => {
  cluster.step(replica, ({ group }) => group.onLeaderUnreachable())
}

const runs = {
  deliver: ({ cluster }) => tryDeliver(cluster, 0),
  'deliver-any': ({ cluster, a }) => tryDeliver(cluster, a % Math.max(cluster.network.length, 1)),
  duplicate: ({ cluster: { network }, a, b }) => {
    if (network.length > 0) network.splice(b % network.length, 0, network[a % network.length]!)
  },
  lose: ({ cluster: { network }, a }) => {
    if (network.length > 0) network.splice(a % network.length, 1)
  },
  take: ({ cluster, replica }) => {
    if (cluster.isRunning(replica) && replica.group.hasReady()) cluster.take(replica)
  },
  sync: ({ cluster, replica }) => {
    if (cluster.isRunning(replica) && replica.unsyncedCount > 0) cluster.sync(replica)
  },
  turn: ({ cluster, replica }) => {
    if (cluster.isRunning(replica)) turn(cluster, replica)
  },
  'turn-all': onAll(({ cluster, replica }) => turn(cluster, replica)),
  tick: onOne(({ replica }) => replica.tick()),
  'tick-all': tickAll,
  propose: onOne(propose),
  'propose-to-leaders': onLeaders(propose),
  read: onOne(read),
  'read-from-leaders': onLeaders(read),
  change: onOne(changeOne),
  'change-by-leaders': onLeaders(changeOne),
  transfer: onOne(transfer),
  campaign: onOne(({ replica }) => replica.group.campaign()),
  'leader-unreachable': onOne(leaderUnreachable),
  'leaders-unreachable': onAll(leaderUnreachable),
  'peer-unreachable': onOne(({ replica, other }) => replica.group.onPeerUnreachable(other.id)),
  quiesce: onOne(({ replica: { group }, other }) => {
    if (group.canQuiesce((peer) => peer !== other.id)) group.quiesce()
  }),
  evict: onOne(({ replica: { log } }) => {
    log.evictedIndex = log.lastIndex
  }),
  load: onOne(({ replica }) => {
    if (replica.loading !== undefined) replica.finishLoad()
  }),
  flush: onOne(({ replica }) => {
    if (!replica.isRestoring) replica.flushedIndex = replica.applied.length
  }),
  compact: onOne(({ replica }) => compact(replica)),
  install: onOne(({ replica }) => {
    if (replica.mayInstall) replica.finishRestore()
  }),
  snapshot: onSnapshot(({ cluster }, position) => {
    if (!cluster.paused.has(cluster.snapshots[position]!.to)) cluster.deliverSnapshot(position)
  }),
  'snapshot-lost': onSnapshot(({ cluster }, position) => cluster.loseSnapshot(position)),
  'snapshot-twice': onSnapshot(({ cluster: { snapshots } }, position) => snapshots.push(snapshots[position]!)),
  crash: onOne(crash),
  'crash-leaders': onLeaders(crash),
  restart: ({ replica }) => {
    if (!replica.isUp) replica.restart()
  },
  cut: ({ cluster, replica, other }) => cluster.cutLinks.add(`${replica.id}>${other.id}`),
  'cut-off': ({ cluster, replica }) => cutOff(cluster, replica),
  'cut-off-leaders': onLeaders(({ cluster, replica }) => cutOff(cluster, replica)),
  heal: ({ cluster }) => cluster.cutLinks.clear(),
  pause: onOne(pause),
  'pause-leaders': onLeaders(pause),
  resume: ({ cluster }) => cluster.paused.clear(),
} satisfies Record<string, Run>

export type ActionKind = keyof typeof runs

/** One turn of a healthy host: it receives all its messages and completes all its I/O. */
function turn(cluster: VirtualCluster, replica: VirtualReplica): void {
  cluster.answerReads(replica)
  for (let at = cluster.network.length - 1; at >= 0; at--) {
    if (cluster.network[at]!.to === replica.id) cluster.deliver(at)
  }
  if (replica.group.hasReady()) cluster.take(replica)
  while (replica.unsyncedCount > 0) cluster.sync(replica)
  if (replica.loading !== undefined) cluster.step(replica, () => replica.finishLoad())
  if (replica.mayInstall) cluster.step(replica, () => replica.finishRestore())
  if (replica.group.hasReady()) cluster.take(replica)
}

/** Delivers the first message at or after `position` whose receiver is not paused. */
function tryDeliver(cluster: VirtualCluster, position: number): void {
  const found = cluster.network.findIndex(({ to }, at) => at >= position && !cluster.paused.has(to))
  if (found >= 0) cluster.deliver(found)
}

function tickAll({ cluster }: { cluster: VirtualCluster }): void {
  for (const replica of cluster.running) cluster.step(replica, () => replica.tick())
}

function cutOff(cluster: VirtualCluster, replica: VirtualReplica): void {
  for (const { id } of cluster.replicas) cluster.cutLinks.add(`${replica.id}>${id}`).add(`${id}>${replica.id}`)
}

/** Adds, promotes or removes one or two random replicas. */
function change(cluster: VirtualCluster, leader: VirtualReplica, a: number, b: number): void {
  const { voters, learners } = leader.group.configuration
  const ids = cluster.replicas.map(({ id }) => id)
  const steps = [a, b].slice(0, 1 + (a % 2)).map((at): ConfChangeStep => {
    const replicaId = ids[at % ids.length]!
    if (learners.includes(replicaId)) return { kind: at % 5 === 0 ? 'remove' : 'promote', replicaId }
    if (voters.includes(replicaId)) return { kind: 'remove', replicaId }
    // A removed replica is never added again.
    return { kind: cluster.replica(replicaId).isEmpty ? 'add-learner' : 'remove', replicaId }
  })
  cluster.proposeChange(leader, steps)
}

/** Compacts the entries that are both flushed and durable. */
function compact({ log, flushedIndex }: VirtualReplica): void {
  const index = Math.min(flushedIndex, log.durable.lastIndex)
  if (index > log.compactedIndex) log.compactTo(index)
}

/** The members of the latest applied configuration, or all replicas if it is joint. */
export function membersOf(cluster: VirtualCluster): VirtualReplica[] {
  const [newest] = cluster.running.sort((a, b) => b.applied.length - a.applied.length)
  const { configuration } = newest!.group
  return isJoint(configuration) ? cluster.replicas : peersOf(configuration, 0).map((id) => cluster.replica(id))
}

/**
 * Heals all faults and checks liveness. Within bounded time, a read must be confirmed and all
 * members must apply the same entries, including a new command.
 */
export function recover(cluster: VirtualCluster): void {
  cluster.cutLinks.clear()
  cluster.paused.clear()
  for (const replica of cluster.replicas) {
    if (!replica.isUp) replica.restart()
    cluster.step(replica, () => replica.group.wake())
  }
  while (cluster.snapshots.length > 0) cluster.loseSnapshot(0)
  const reads = cluster.confirmedReadCount
  let proposed = { index: 0, term: 0 }
  for (let round = 0; round < 400; round++) {
    tickAll({ cluster })
    cluster.settle()
    // A stale leader may lose the proposal, so repeat it with each new leader.
    const leader = cluster.running.find(({ group }) => group.role === 'leader' && group.term > proposed.term)
    const result = leader === undefined ? undefined : cluster.propose(leader, 'the last one')
    if (result?.kind === 'proposed') {
      proposed = result
      cluster.settle()
    }
    for (const replica of cluster.running) cluster.read(replica)
    for (const peer of cluster.running) cluster.answerReads(peer)
    const members = membersOf(cluster)
    const isApplied = members.every(({ applied }) => applied[proposed.index - 1]?.term === proposed.term)
    if (!isApplied || cluster.confirmedReadCount === reads) continue
    const sequences = new Set(
      members.map(({ applied }) =>
        applied
          .map(({ term }) => term)
          .slice(0, proposed.index)
          .join(),
      ),
    )
    if (sequences.size > 1) throw new Error('members applied different entries')
    return
  }
  const states = cluster.running.map((replica) => JSON.stringify(stateOf(cluster, replica)))
  throw new Error(`no progress after the faults stopped (${proposed.index} proposed)\n${states.join('\n')}`)
}

function stateOf(cluster: VirtualCluster, { id, group, applied, isRestoring }: VirtualReplica): object {
  const { role, term, leader, lastIndex, commitIndex, durableIndex, quiescent, configuration } = group
  const progress = cluster.replicas.map((other) => group.progressOf(other.id))
  const indexes = { lastIndex, commitIndex, durableIndex, applied: applied.length }
  return { id, role, term, leader, ...indexes, quiescent, isRestoring, configuration, progress }
}
