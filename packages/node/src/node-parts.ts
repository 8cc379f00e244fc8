import {
  CordilleraError,
  type IdleTimers,
  type Incarnation,
  MAKE_ROOM,
  type NodeId,
  type Timer,
} from '@cordillera/base'
import { isStandalone } from './config.js'
import type { NodeAssembly, NodeState } from './node-assembly.js'

export const SECOND_MS = 1_000
/** Must be much shorter than the time it takes to fill the disk reserve. */
const SPACE_CHECK_MS = 500
/** How long reads wait for a log that lacks space. By then, it has been given the ballast. */
const BLOCKED_READ_MS = 4 * SPACE_CHECK_MS
/** One tick, because peers act on the last report while large transactions fill the budget. */
const INTENT_GOSSIP_MS = 100

/** A part of a running node. It has a method for each event that concerns it. */
export interface NodePart {
  /** For routine work that is more frequent than {@link onSecond}. The node cancels the timer. */
  startTimer?(idleTimers: IdleTimers): Timer
  start?(): void
  onSecond?(): void
  /** An idle node calls this instead of {@link onSecond} most of the time. */
  onIdleSecond?(): void
  onLinkUp?(node: NodeId, incarnation: Incarnation): void
  /** A loss is announced if the peer has said that it is draining. */
  onLinkDown?(node: NodeId, isAnnounced: boolean): void
  /** Stops at once. The links and the store are still open. */
  close?(): void
}

/**
 * Lists the parts in the order in which they get every event, including `close`. Comments say where
 * the node relies on that order. The simulator's recorded seeds depend on all of it.
 */
export function listParts(node: NodeAssembly, state: NodeState): NodePart[] {
  const { opened, members, watches, campaigner, maintenance, operations, controlPlane, health } = node
  const { timestamps, oracle, router, replicas } = node.data
  const { space, indexGossip, storeGossip, intentGossip } = maintenance
  const { reachability, access, driver } = controlPlane
  const hasPeers = !isStandalone(opened.config)
  const sharesBudget = hasPeers && Number.isFinite(replicas.intents.bytesMax)
  const parts: (NodePart | false | undefined)[] = [
    // Recoveries must be the first thing that a peer hears.
    hasPeers && { onLinkUp: (peer) => operations.recoveryApplier.onLinkUp(peer) },
    !hasPeers && { onSecond: () => failBlockedReads(node) },
    { startTimer: (timers) => timers.everyTick(SPACE_CHECK_MS, () => space.measure()) },
    maintenance,
    // Health reads this sample of the load.
    { onSecond: () => controlPlane.reportLoad(health?.stats.linkMonitor.isQueued === true) },
    // Without followers, it still lets a leader compact its own log.
    indexGossip,
    reachability,
    health,
    hasPeers && replicas.dispatcher,
    { onSecond: () => void opened.damage.save() },
    controlPlane,
    { onSecond: () => operations.onRound(), close: () => operations.leaders.close() },
    // Watches must answer their parked calls before those time out, even on an idle node.
    { onSecond: () => watches.onSecond(), onIdleSecond: () => watches.onSecond(), close: () => watches.close() },
    members,
    hasPeers && access,
    // It forgets the old health of a peer that returns, before the campaigner chooses by health.
    hasPeers && storeGossip,
    hasPeers && intentGossip,
    sharesBudget && { startTimer: (timers) => timers.everyTick(INTENT_GOSSIP_MS, () => intentGossip.broadcast()) },
    timestamps,
    {
      start: () => campaigner.onNodeUp(),
      onLinkUp: () => state.phase === 'running' && campaigner.onNodeUp(),
      onSecond: () => state.phase === 'running' && campaigner.onSecond(),
    },
    // Sends lost reports again.
    hasPeers && { onSecond: () => storeGossip.broadcast() },
    oracle,
    { close: () => driver.onLeadingEnded() },
    // The parts above send requests through the router, and the router through the replicas.
    router,
    replicas,
  ]
  return parts.filter((part) => part !== false && part !== undefined)
}

/** The calls of a standalone node have no deadline. They would pile up, and hold up all others. */
function failBlockedReads({ opened, data }: NodeAssembly): void {
  const { lacking, writingForMs } = opened.log.stats
  if (lacking !== 'space' || writingForMs < BLOCKED_READ_MS) return
  const detail = `the disk is so full that only plain gets work. ${MAKE_ROOM}`
  // A read that has only just begun may need nothing from the log.
  const beforeMs = opened.platform.clock.now() - SECOND_MS
  data.timestamps.snapshots.failOpening(new CordilleraError('DISK_FULL', { detail }), beforeMs)
  data.router.timeOutReads(beforeMs)
}
