import { type Finding, listIds } from '@cordillera/base'
import type { DoctorInput } from './doctor-input.js'

/** Faults of things that siblings share: their network, disk, memory, clock and certificate. */
const SHARED: readonly Finding['code'][] = [
  'LINK_DOWN',
  'DISK_FULL',
  'DISK_FILLING',
  'DISK_STALLED',
  'DISK_SLOW',
  'MEMORY_LOW',
  'CLOCK_OFF',
  'CERTIFICATE_EXPIRES',
  'CERTIFICATE_REJECTED',
]

/** Reports a fault of a machine once, instead of once for each process. Keeps the order. */
export function mergeSiblings(input: DoctorInput, findings: readonly Finding[]): Finding[] {
  const groups = new Map<unknown, Finding[]>()
  for (const one of findings) {
    const isShared = one.code === 'NODE_DOWN' ? !input.isMachineUp(one.nodes[0]!) : SHARED.includes(one.code)
    const key = isShared ? `${one.code} ${one.nodes.map((nodeId) => input.machineOf(nodeId)).sort()}` : one
    groups.set(key, [...(groups.get(key) ?? []), one])
  }
  return Array.from(groups.values(), merge)
}

function merge(group: readonly Finding[]): Finding {
  const first = group[0]!
  const nodes = [...new Set(group.flatMap((one) => one.nodes))]
  const siblings = nodes.filter((nodeId) => !first.nodes.includes(nodeId))
  if (siblings.length === 0) return first
  const cause = `${first.cause} Other processes on the same machine are affected too: ${listIds('node', siblings)}.`
  return { ...first, cause, nodes, ranges: [...new Set(group.flatMap((one) => one.ranges))] }
}
