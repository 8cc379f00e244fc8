import { type Finding, finding, isClientId, type NodeId, roughDuration } from '@cordillera/base'
import { gapsBetween } from '@cordillera/ranges'
import { CLOCK_OFF_MS } from '../health-stats/clock-monitor.js'
import { OVERLOADED_MS } from '../health-stats/node-health-stats.js'
import type { DoctorInput } from './doctor-input.js'
import { hasMajority } from './majority-check.js'
import { hasBadLink } from './network-checks.js'

/** Nodes that have just started connect to each other within this time. */
const UNLINKED_MS = 5_000
/** A jump is over at once, so it stays visible until someone has had time to run `doctor`. */
const JUMP_SHOWN_MS = 15 * 60_000
/** More than an oracle of 0.1.0 skips after a crash. */
const TIME_AHEAD_MS = 120_000
/** Ordinary reads end far sooner. The alert `CordilleraSnapshotHeld` has the same limit. */
const SNAPSHOT_HELD_MS = 3_600_000

export function* checkSilentNodes(input: DoctorInput): Iterable<Finding> {
  for (const nodeId of input.silent) {
    if (input.isDown(nodeId)) {
      const successor = successorOf(input, nodeId)
      yield finding({
        code: 'NODE_DOWN',
        severity: 'warning',
        title: `Node ${nodeId} does not answer`,
        cause: `No reachable node hears from ${input.nameOf(nodeId)}. It is stopped, frozen or cut off.`,
        next: `start it; on its machine, cordillera doctor --data DIR says why it stopped. Only if it is lost for good: start a new node with --join, then cordillera node decommission ${nodeId}`,
        ...(isGivenUp(input, nodeId) && {
          cause: `A recovery has given up ${input.nameOf(nodeId)}. If it returns, its copies of the recovered ranges are deleted.`,
          next: `replace each lost node by a new one with --join, then cordillera node decommission ${nodeId}`,
        }),
        ...(input.isMachineUp(nodeId) && {
          cause: `Other processes of its machine run, but no node hears from ${input.nameOf(nodeId)}.`,
          next: 'wait for its restart, and look for process-exited in the log of its machine. If it is frozen, kill -9 it',
        }),
        ...(successor !== undefined && {
          cause: `Node ${successor} now runs at the address of ${input.nameOf(nodeId)}, with another data directory.`,
          next: `if node ${successor} replaces it: cordillera node decommission ${nodeId}. Otherwise start it with its own directory`,
        }),
        nodes: [nodeId],
        since: input.timeAgo(input.downForMs(nodeId)),
      })
    } else if (input.view.reports.get(input.self)!.healthStats.hears.includes(nodeId)) {
      if (!hasBadLink(input, nodeId)) yield unanswered(input, nodeId)
    } else {
      yield linkDown(input, input.self, nodeId, null)
    }
  }
}

/** False while a range that was not recovered may still need the node for its majority. */
function isGivenUp(input: DoctorInput, nodeId: NodeId): boolean {
  const downForMs = input.downForMs(nodeId)
  if (!input.reports.some(({ driver }) => (driver?.recoveredAgoMs ?? Infinity) < downForMs)) return false
  const { descriptors } = input.view
  const held = descriptors.filter(({ replicas }) => replicas.some((replica) => replica.nodeId === nodeId))
  return gapsBetween(descriptors).length === 0 && held.every((descriptor) => hasMajority(input, descriptor))
}

/** An overloaded node tells its peers so, in a message that is small enough for any link. */
function unanswered(input: DoctorInput, nodeId: NodeId): Finding {
  const cause = 'It answers pings, but did not send its report in time.'
  const links = input.reports.flatMap(({ healthStats }) => healthStats.links.filter((link) => link.nodeId === nodeId))
  if (links.some(({ isPeerOverloaded }) => isPeerOverloaded)) return overloaded(nodeId, cause)
  return finding({
    code: 'LINK_UNSTABLE',
    severity: 'warning',
    title: `Links to node ${nodeId} do not deliver its report`,
    cause: `${cause} It has not said that it is overloaded.`,
    next: `run doctor again in a few seconds. If this stays, check the path to ${input.nameOf(nodeId)} for packet loss and a wrong MTU`,
    nodes: [nodeId],
  })
}

/** A machine that has lost its disk joins again at the same address, with a new id. */
function successorOf({ view: { registered, reports } }: DoctorInput, nodeId: NodeId): NodeId | undefined {
  const address = registered.find((node) => node.nodeId === nodeId)?.peerAddress
  return registered.find((node) => node.peerAddress === address && reports.has(node.nodeId))?.nodeId
}

/** Both ends must agree, because each of them also counts the time that the other was down. */
export function* checkLinks(input: DoctorInput): Iterable<Finding> {
  for (const { nodeId, healthStats } of input.reports) {
    for (const out of healthStats.unlinked) {
      const back = input.view.reports.get(out.nodeId)?.healthStats.unlinked.find((link) => link.nodeId === nodeId)
      const forMs = Math.min(out.forMs, back?.forMs ?? 0)
      if (nodeId < out.nodeId && forMs >= UNLINKED_MS) yield linkDown(input, nodeId, out.nodeId, input.timeAgo(forMs))
    }
  }
}

function linkDown(input: DoctorInput, from: NodeId, to: NodeId, since: string | null): Finding {
  const isRelayed = input.view.reports.get(from)!.healthStats.hears.includes(to)
  return finding({
    code: 'LINK_DOWN',
    severity: 'warning',
    title: `Nodes ${from} and ${to} have no direct link`,
    cause: `Both are running, and ${isRelayed ? 'another node relays their traffic' : 'other nodes hear them'}.`,
    next: `check the route and the firewall between ${input.nameOf(from)} and ${input.nameOf(to)}, in both directions`,
    nodes: [from, to],
    since,
  })
}

export function* checkLoad({ reports }: DoctorInput): Iterable<Finding> {
  for (const { nodeId, healthStats, readsPerSec, writesPerSec } of reports) {
    if (healthStats.eventLoopLagMs < OVERLOADED_MS) continue
    const load = `${Math.round(readsPerSec)} reads and ${Math.round(writesPerSec)} writes a second`
    yield overloaded(
      nodeId,
      `Its event loop runs ${roughDuration(healthStats.eventLoopLagMs)} late. Its own clients send ${load}.`,
    )
  }
}

function overloaded(nodeId: NodeId, cause: string): Finding {
  return finding({
    code: 'NODE_OVERLOADED',
    severity: 'warning',
    title: `Node ${nodeId} is overloaded`,
    cause: `${cause} Clients may see timeouts, 429 and 504.`,
    next: `cordillera range hot; then give node ${nodeId} more CPU, or add a node`,
    nodes: [nodeId],
  })
}

export function* checkClocks(input: DoctorInput): Iterable<Finding> {
  for (const { nodeId, healthStats } of input.reports) {
    const { clockOffsetMs, clockJump } = healthStats
    const jump = clockJump !== null && clockJump.agoMs < JUMP_SHOWN_MS ? clockJump : null
    const isOff = Math.abs(clockOffsetMs) >= CLOCK_OFF_MS
    const offset = `is ${roughDuration(Math.abs(clockOffsetMs))} ${clockOffsetMs > 0 ? 'ahead of' : 'behind'} its peers`
    const jumped = jump && `jumped ${roughDuration(Math.abs(jump.byMs))} ${jump.byMs > 0 ? 'forward' : 'back'}`
    if (!isOff && jump === null) continue
    yield finding({
      code: 'CLOCK_OFF',
      // A jump that leaves the clock in step with its peers was probably the repair.
      severity: isOff ? 'warning' : 'info',
      title: `The clock of node ${nodeId} ${isOff ? offset : jumped}`,
      cause: 'Entries with a TTL may expire early or late. Consistency does not depend on clocks.',
      next: `check time synchronization on ${input.nameOf(nodeId)}: timedatectl status`,
      nodes: [nodeId],
      since: jump && input.timeAgo(jump.agoMs),
    })
  }
}

/** No setting ends this, and requests are not at risk. So the cluster stays healthy. */
export function* checkClusterTime(input: DoctorInput): Iterable<Finding> {
  for (const { timeAheadMs = 0, healthStats } of input.reports) {
    const aheadMs = timeAheadMs + Math.min(0, healthStats.clockOffsetMs)
    if (aheadMs < TIME_AHEAD_MS) continue
    yield finding({
      code: 'CLOCK_OFF',
      severity: 'info',
      title: `The cluster's time is ${roughDuration(aheadMs)} ahead of its clocks`,
      cause: 'Versions never go back. Until the clocks catch up, entries with a TTL last twice as long.',
      next: `wait ${roughDuration(2 * aheadMs)}, or restore into a new cluster; see "After a wrong clock" in docs/backup.md`,
    })
  }
}

export function* checkSnapshots(input: DoctorInput): Iterable<Finding> {
  for (const { oldestSnapshot } of input.reports) {
    if (oldestSnapshot === null || oldestSnapshot.ageMs < SNAPSHOT_HELD_MS) continue
    const { holder, ageMs } = oldestSnapshot
    const where = isClientId(holder) ? 'an application that uses connect()' : input.nameOf(holder)
    yield finding({
      code: 'SNAPSHOT_HELD',
      severity: 'warning',
      title: `A snapshot has been open for ${roughDuration(ageMs)}`,
      cause: `It belongs to ${where}. The old values that it can read stay on disk until it is closed.`,
      next: 'close the iterator, snapshot or transaction, or restart the process that holds it',
      nodes: isClientId(holder) ? [] : [holder],
      since: input.timeAgo(ageMs),
    })
  }
}
