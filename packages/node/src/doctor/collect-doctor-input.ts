import { type Clock, DOCTOR_COLLECT_MS, type NodeId, sleep } from '@cordillera/base'
import type { NodeReportCollector } from '../status/node-report-collector.js'
import { DoctorInput } from './doctor-input.js'

/** In a shorter round, a healthy but busy node could miss the deadline and look silent. */
const ROUND_MS_MIN = 700
/** Gives links time to come up or break, and leaves room for several rounds. */
const PAUSE_MS = 200

/**
 * Needs no quorum and no disk. If a node is silent but another one hears it, it has probably just
 * started or just died, so this asks again while there is time.
 */
export async function collectDoctorInput(
  reports: NodeReportCollector,
  clock: Clock,
  self: NodeId,
): Promise<DoctorInput> {
  const deadlineMs = clock.now() + DOCTOR_COLLECT_MS
  for (;;) {
    const input = new DoctorInput(await reports.healthView(deadlineMs - clock.now()), self, clock.wallMs())
    if (input.isClear || deadlineMs - clock.now() < PAUSE_MS + ROUND_MS_MIN) return input
    await sleep(clock, PAUSE_MS)
  }
}
