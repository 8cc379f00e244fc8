import { type Finding, finding, listIds, type RangeId } from '@cordillera/base'
import { addContention, type Contention, noContention } from '@cordillera/router'
import type { DoctorInput } from './doctor-input.js'

/** On average, one caller was waiting all the time. */
const WAITED_MS_MIN = 30_000
/** A few long waits point to a client that has died, not to a busy key. */
const MEETINGS_MIN = 100
/** Callers that repeat a conditional write at once lose time without any wait. */
const CONFLICTS_MIN = 1_000

/** Only a note, because every result stays right. It names no key: viewers need not have a grant. */
export function* checkContention({ reports, view }: DoctorInput): Iterable<Finding> {
  const byRange = new Map<RangeId, Contention>(view.descriptors.map(({ rangeId }) => [rangeId, noContention()]))
  for (const { rangeId, ...counts } of reports.flatMap(({ healthStats }) => healthStats.contention ?? [])) {
    if (byRange.has(rangeId)) addContention(byRange.get(rangeId)!, counts)
  }
  const contended = [...byRange].filter(([, counts]) => isContended(counts))
  if (contended.length === 0) return
  const ranges = contended.sort(([, a], [, b]) => b.waitedMs - a.waitedMs).map(([rangeId]) => rangeId)
  const sum = noContention()
  for (const [, counts] of contended) addContention(sum, counts)
  yield finding({
    code: 'RANGE_CONTENDED',
    severity: 'info',
    title: `Writes compete for the same keys in ${listIds('range', ranges)}`,
    cause: `In the last half minute, they had ${sum.conflicts} conflicts and ${sum.reruns} reruns, and waited for ${Math.round(sum.waitedMs / 1_000)} s in all.`,
    next: 'change a number with add, whose min and max keep it within bounds, and another single key with update. More nodes or ranges do not help. The tracing channel names the key of a transaction',
    ranges,
  })
}

function isContended({ conflicts, waits, waitedMs }: Contention): boolean {
  return conflicts >= CONFLICTS_MIN || (conflicts + waits >= MEETINGS_MIN && waitedMs >= WAITED_MS_MIN)
}
