import { type Finding, finding, isoTime, mebibytes } from '@cordillera/base'
import { KILL_ALERT_MS, type MemoryKills, type MemoryUse } from '../health-stats/health-stats-report.js'
import type { DoctorInput } from './doctor-input.js'

/** `deploy/alerts.yaml` has the same thresholds. */
const MEMORY_FRACTION_MAX = 0.9
/** V8 gives up before the heap is full, and its limit includes the young generation. */
const HEAP_FRACTION_MAX = 0.8

const REMEDY = 'raise its memory limit and any --max-old-space-size, or lower --memory-mib or --processes'

export function* checkMemory(input: DoctorInput): Iterable<Finding> {
  for (const { nodeId, healthStats } of input.reports) {
    if (healthStats.memory === null) continue
    const nodes = [nodeId]
    const killed = tryOutOfMemory(`Node ${nodeId}`, healthStats.memory.kills, input.wallMs)
    if (killed !== undefined) yield { ...killed, nodes }
    const shortage = describeShortage(healthStats.memory)
    if (shortage === undefined) continue
    yield finding({
      code: 'MEMORY_LOW',
      severity: 'warning',
      title: `Node ${nodeId} is nearly out of memory`,
      cause: `The process ends if it reaches its limit, and ${shortage}.`,
      next: `for ${input.nameOf(nodeId)}, ${REMEDY}`,
      nodes,
    })
  }
}

/** A clause about the limit that is nearly reached. Undefined if there is room. */
export function describeShortage(use: MemoryUse): string | undefined {
  if (use.usedBytes >= MEMORY_FRACTION_MAX * use.limitBytes)
    return `memory use is ${mebibytes(use.usedBytes)} of ${mebibytes(use.limitBytes)}, without the file cache`
  if (use.heapUsedBytes >= HEAP_FRACTION_MAX * use.heapLimitBytes)
    return `the JavaScript heap holds ${mebibytes(use.heapUsedBytes)} of ${mebibytes(use.heapLimitBytes)}`
  return undefined
}

/** A kill is a warning for an hour, and then a note. Undefined without a kill. */
export function tryOutOfMemory(subject: string, { agoMs, cause }: MemoryKills, wallMs: number): Finding | undefined {
  if (agoMs.length === 0) return undefined
  return finding({
    code: 'OUT_OF_MEMORY',
    severity: agoMs.at(-1)! < KILL_ALERT_MS ? 'warning' : 'info',
    title: `${subject} ran out of memory${agoMs.length > 1 ? ` ${agoMs.length} times in the last 24 hours` : ''}`,
    cause,
    next: `${REMEDY}. Keep its data`,
    since: isoTime(wallMs - agoMs[0]!),
  })
}
