import { BUG_ADVICE, type Finding, finding, listIds, type NodeId, type RangeId } from '@cordillera/base'
import { type ReplicaDescriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { DAMAGE_ALERT_MS } from '../health-stats/health-stats-report.js'
import type { DoctorInput } from './doctor-input.js'
import { hasMajority } from './majority-check.js'

/** Leaves out ranges without a majority, and damaged replicas. They have their own findings. */
export function* checkReplication(input: DoctorInput): Iterable<Finding> {
  const { placement, view } = input
  const ranges: RangeId[] = []
  const down = new Set<NodeId>()
  const isLiveVoter = ({ type, nodeId }: ReplicaDescriptor): boolean => type === 'voter' && !input.isDown(nodeId)
  for (const descriptor of view.descriptors) {
    // Every overview runs this check, so a complete range must allocate nothing.
    if (descriptor.replicas.length >= (placement?.replicas ?? 0) && descriptor.replicas.every(isLiveVoter)) continue
    const voters = descriptor.replicas.filter(({ type }) => type === 'voter' || type === 'incoming')
    const missing = voters.filter(({ nodeId }) => input.isDown(nodeId))
    const isShort = missing.length > 0 || voters.length < (placement?.replicas ?? 0)
    if (!isShort || !hasMajority(input, descriptor)) continue
    ranges.push(descriptor.rangeId)
    for (const { nodeId } of missing) down.add(nodeId)
  }
  if (ranges.length === 0) return
  const nodes = [...down]
  const shortage = placement?.shortage
  const observed =
    nodes.length > 0
      ? `The replicas on ${listIds('node', nodes)} are unreachable.`
      : `Each range should have ${placement?.replicas} replicas.`
  const explain = `cordillera range explain ${shortage?.rangeId ?? ranges[0]}`
  yield finding({
    code: 'UNDER_REPLICATED',
    severity: 'warning',
    title: `${listIds('Range', ranges)} ${ranges.length === 1 ? 'has' : 'have'} too few replicas`,
    cause: shortage ? `For range ${shortage.rangeId}, placement reports: ${shortage.detail}.` : observed,
    next: shortage?.code === 'no-target' ? `start a new node with --join; ${explain}` : explain,
    nodes,
    ranges,
    since: nodes.length === 0 ? null : input.timeAgo(Math.max(...nodes.map((nodeId) => input.downForMs(nodeId)))),
  })
}

/** The most exceptions that a finding quotes. One bug may give each range a different message. */
const EXCEPTIONS_MAX = 3

/** Reports replicas that threw: once for the ranges that have stopped, and once for the rest. */
export function* checkFailures(input: DoctorInput): Iterable<Finding> {
  if (input.quarantined.size === 0) return
  const affected = input.view.descriptors.filter((descriptor) => input.failuresOf(descriptor).length > 0)
  for (const isServing of [false, true]) {
    const descriptors = affected.filter((descriptor) => hasMajority(input, descriptor) === isServing)
    if (descriptors.length === 0) continue
    const ranges = descriptors.map(({ rangeId }) => rangeId)
    const failures = descriptors.flatMap((descriptor) => input.failuresOf(descriptor))
    const nodes = [...new Set(failures.map(({ nodeId }) => nodeId))].sort((a, b) => a - b)
    const exceptions = [...new Set(failures.map(({ exception }) => `"${exception}"`))].slice(0, EXCEPTIONS_MAX)
    const effect = ranges.includes(SYSTEM_RANGE_ID) ? ', so nothing can be written' : ''
    yield finding({
      code: 'REPLICA_FAILED',
      severity: isServing ? 'warning' : 'critical',
      title: isServing
        ? `A bug has stopped a minority of the replicas of ${listIds('range', ranges)}`
        : `A bug has stopped ${listIds('range', ranges)}${effect}`,
      cause: `Cordillera threw ${exceptions.join(' and ')} on ${listIds('node', nodes)}. The log event \`replica-failed\` has the stack trace.`,
      next: isServing
        ? 'report the bug with the file from cordillera debug bundle. A range with a majority replaces a failed replica by itself'
        : BUG_ADVICE,
      nodes,
      ranges,
    })
  }
}

const QUARANTINE_REASONS: Readonly<Record<string, string>> = {
  'log-damaged': 'The Raft log is damaged.',
  'log-missing': 'A part of the Raft log is missing.',
  'state-damaged': 'The state database is damaged.',
  diverged: 'The data differs from that of the other replicas.',
  failed: 'A read from the disk failed; see `replica-failed` in the log.',
}

export function* checkQuarantines({ reports, view }: DoctorInput): Iterable<Finding> {
  if (reports.every(({ quarantined }) => quarantined.length === 0)) return
  const listed = new Set(view.descriptors.flatMap(({ replicas }) => replicas.map(({ replicaId }) => replicaId)))
  for (const { nodeId, quarantined } of reports) {
    const replicas = quarantined.filter(({ replicaId, exception }) => listed.has(replicaId) && exception === undefined)
    if (replicas.length === 0) continue
    const ranges = replicas.map(({ rangeId }) => rangeId)
    yield finding({
      code: 'REPLICA_QUARANTINED',
      severity: 'warning',
      title: `Node ${nodeId} has quarantined its copy of ${listIds('range', ranges)}`,
      cause: [...new Set(replicas.map(({ reason }) => QUARANTINE_REASONS[reason] ?? reason))].join(' '),
      next: `wait: a range with a majority replaces the copy. If it happens again, replace the disk of node ${nodeId}`,
      nodes: [nodeId],
      ranges,
    })
  }
}

/** One incident is a note. A repeated one is a warning for a day. */
export function* checkDamageHistory(input: DoctorInput): Iterable<Finding> {
  for (const { nodeId, healthStats, quarantined } of input.reports) {
    const { damage } = healthStats
    const last = damage.at(-1)
    // `checkQuarantines` reports a first incident until it is repaired.
    if (last === undefined || (damage.length === 1 && quarantined.some(({ exception }) => exception === undefined)))
      continue
    const isRepeated = damage.length > 1
    yield finding({
      code: 'DAMAGE_FOUND',
      severity: isRepeated && last.agoMs < DAMAGE_ALERT_MS ? 'warning' : 'info',
      title: `Node ${nodeId} found damaged data ${isRepeated ? `${damage.length} times` : 'once'} in the last seven days`,
      cause: `It last logged ${last.event} at ${input.timeAgo(last.agoMs)}. Its disk or memory may be failing.`,
      next: `run cordillera scrub, and ${isRepeated ? 'replace' : 'check (dmesg, smartctl)'} the disk of node ${nodeId}`,
      nodes: [nodeId],
      since: input.timeAgo(damage[0]!.agoMs),
    })
  }
}

export function* checkPlacement({ placement }: DoctorInput): Iterable<Finding> {
  if (placement?.unmatched !== undefined) {
    yield finding({
      code: 'LEADERS_IN_UNMATCHED',
      severity: 'warning',
      title: 'The setting leadersIn names a locality that has no node',
      cause: `No node is in ${placement.unmatched.join(' or ')}, so no leader can be kept there.`,
      next: 'compare it with the localities in cordillera node ls, and correct it with cordillera settings set',
    })
  }
  if (placement?.isPaused) {
    yield finding({
      code: 'REBALANCE_PAUSED',
      severity: 'info',
      title: 'Rebalancing is paused',
      cause: 'An administrator paused it. Repairs go on, but new and restarted nodes get no work.',
      next: 'cordillera rebalance resume, or see when it ends: cordillera rebalance status',
    })
  }
  if (placement?.isEnabled !== false) return
  yield finding({
    code: 'PLACEMENT_OFF',
    severity: 'warning',
    title: 'Automatic placement is off',
    cause: 'The setting placementEnabled is false, so lost replicas are not replaced and ranges do not split.',
    next: 'cordillera settings reset placementEnabled',
  })
}
