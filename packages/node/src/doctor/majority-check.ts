import { type Finding, finding, listIds, type NodeId, roughDuration } from '@cordillera/base'
import { type Descriptor, type ReplicaDescriptor, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { isMajority } from '@cordillera/replicas'
import type { DoctorInput } from './doctor-input.js'

/** Several election timeouts. A range that has just started or split needs far less. */
const LEADERLESS_MS = 5_000
/** Twenty dead nodes can stop ranges in over a thousand combinations. */
const FINDINGS_MAX = 10

/** The nodes whose voters cannot take part in a range, by reason. */
type Faults = Record<'down' | 'damaged' | 'stalled', NodeId[]>

/** Ranges that are stopped by the same faults share a finding. The last one takes all the rest. */
export function* checkMajorities(input: DoctorInput): Iterable<Finding> {
  const stopped = new Map<string, Descriptor[]>()
  const leaderless: Descriptor[] = []
  const isAnyLeaderless = input.reports.some(({ ranges }) => ranges.leaderlessMs.some((ms) => ms >= LEADERLESS_MS))
  for (const descriptor of input.view.descriptors) {
    if (hasMajority(input, descriptor)) {
      if (isAnyLeaderless && leaderlessMs(input, descriptor) >= LEADERLESS_MS) leaderless.push(descriptor)
      continue
    }
    // `checkFailures` reports this range, because a recovery would not help it.
    if (input.failuresOf(descriptor).length > 0) continue
    const faults = JSON.stringify([descriptor.rangeId === SYSTEM_RANGE_ID, faultsOf(input, [descriptor])])
    const key = stopped.has(faults) || stopped.size < FINDINGS_MAX - 1 ? faults : 'rest'
    if (!stopped.has(key)) stopped.set(key, [])
    stopped.get(key)!.push(descriptor)
  }
  for (const descriptors of stopped.values()) yield noMajority(input, descriptors)
  if (leaderless.length > 0) yield noLeader(input, leaderless)
}

export function hasMajority(input: DoctorInput, descriptor: Descriptor): boolean {
  const isSound = (replica: ReplicaDescriptor): boolean => faultOf(input, replica) === undefined
  return descriptor.replicas.every(isSound) || isMajority(descriptor, isSound)
}

function faultOf(input: DoctorInput, { nodeId, replicaId }: ReplicaDescriptor): keyof Faults | undefined {
  if (input.isDown(nodeId)) return 'down'
  if (input.quarantined.has(replicaId)) return 'damaged'
  return input.view.reports.get(nodeId)?.store.condition === 'stalled' ? 'stalled' : undefined
}

function faultsOf(input: DoctorInput, descriptors: readonly Descriptor[]): Faults {
  const faults: Faults = { down: [], damaged: [], stalled: [] }
  for (const replica of descriptors.flatMap(({ replicas }) => replicas).sort((a, b) => a.nodeId - b.nodeId)) {
    const fault = replica.type === 'learner' ? undefined : faultOf(input, replica)
    if (fault !== undefined && !faults[fault].includes(replica.nodeId)) faults[fault].push(replica.nodeId)
  }
  return faults
}

function noMajority(input: DoctorInput, descriptors: readonly Descriptor[]): Finding {
  const { down, damaged, stalled } = faultsOf(input, descriptors)
  const ranges = descriptors.map(({ rangeId }) => rangeId)
  const isSystem = ranges[0] === SYSTEM_RANGE_ID
  const about = (nodes: NodeId[], text: string) => (nodes.length === 0 ? [] : [`${text} ${listIds('node', nodes)}`])
  const causes = [
    ...about(down, 'there is no answer from'),
    ...about(damaged, 'the replica is damaged on'),
    ...about(stalled, 'the disk has stalled on'),
  ]
  const steps = [
    ...down.map((nodeId) => `start ${input.nameOf(nodeId)}`),
    ...about(stalled, 'check the disk of'),
    ...about(damaged, 'check the disk and then restart'),
  ]
  const elsewhere = down.length === 0 ? '' : '. The disk of a dead machine may work in another one (see the runbook)'
  const lastResort = `${elsewhere}. Only if their data is lost for good: cordillera range recover --all --unsafe`
  const search = isSystem ? input.view.reports.get(input.self)?.healthStats.failedSearch : undefined
  const moved = search ? `. Since node ${input.self} started, ${search}` : ''
  return finding({
    code: isSystem ? 'SYSTEM_RANGE_DOWN' : 'RANGE_NO_MAJORITY',
    severity: 'critical',
    title: isSystem
      ? 'Nothing can be written: range 1, which issues timestamps, has no majority'
      : `${listIds('Range', ranges)} cannot serve without a majority`,
    cause: `Too few replicas are left to elect a leader: ${causes.join('; ')}.`,
    next: steps.join(', ') + moved + (stalled.length > 0 ? '' : lastResort),
    nodes: [...new Set([...down, ...damaged, ...stalled])],
    ranges,
    since:
      damaged.length + stalled.length > 0 ? null : input.timeAgo(Math.min(...down.map((id) => input.downForMs(id)))),
  })
}

/** 0 if any replica knows a leader. */
function leaderlessMs({ view }: DoctorInput, { rangeId, replicas }: Descriptor): number {
  const times = replicas.flatMap(({ nodeId }) => view.reportOf(nodeId, rangeId)?.leaderlessMs ?? [])
  return times.length === 0 ? 0 : Math.min(...times)
}

function noLeader(input: DoctorInput, descriptors: readonly Descriptor[]): Finding {
  const ranges = descriptors.map(({ rangeId }) => rangeId)
  const forMs = descriptors.reduce((most, descriptor) => Math.max(most, leaderlessMs(input, descriptor)), 0)
  return finding({
    code: 'RANGE_NO_LEADER',
    severity: 'critical',
    title: `${listIds('Range', ranges)} cannot elect a leader`,
    cause: `A majority of the replicas is up, but no election has succeeded for ${roughDuration(forMs)}.`,
    next: `repair slow disks, overload and links first; then look at cordillera range show ${ranges[0]}`,
    nodes: [...new Set(descriptors.flatMap(({ replicas }) => replicas.map(({ nodeId }) => nodeId)))],
    ranges,
    since: input.timeAgo(forMs),
  })
}
