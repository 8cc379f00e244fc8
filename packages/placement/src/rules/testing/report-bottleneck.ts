import { type BottleneckReport, bottleneckSteps } from '../bottleneck-report.js'
import type { ClusterState } from '../cluster-state.js'

/** Runs {@link bottleneckSteps} without a pause. */
export function reportBottleneck(state: ClusterState): BottleneckReport | null {
  const steps = bottleneckSteps(state)
  for (let step = steps.next(); ; step = steps.next()) if (step.done) return step.value
}
