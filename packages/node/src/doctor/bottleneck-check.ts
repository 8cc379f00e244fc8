import { type Finding, finding, listIds } from '@cordillera/base'
import type { DoctorInput } from './doctor-input.js'

/**
 * Only a note: clients that send as fast as they can always fill something, in a healthy cluster
 * too.
 */
export function* checkBottleneck({ placement }: DoctorInput): Iterable<Finding> {
  if (!placement?.bottleneck) return
  const { nodeId, otherNodes, utilization, detail, advice } = placement.bottleneck
  const others = otherNodes.length === 0 ? '' : ` It has lately been a limit on ${listIds('node', otherNodes)} too.`
  yield finding({
    code: 'BOTTLENECK',
    severity: 'info',
    title: detail.replace(/^./, (letter) => letter.toUpperCase()),
    cause: `Its utilization was ${Math.round(100 * utilization)} % in the last seconds.${others}`,
    next: advice,
    nodes: [nodeId, ...otherNodes],
  })
}
