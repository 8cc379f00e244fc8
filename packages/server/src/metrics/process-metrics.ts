import { collectDefaultMetrics, Registry } from 'prom-client'

/** Disables the event loop sampling of prom-client. */
const NEVER_MS = 2 ** 31 - 1

/** Returns the usual `process_` and `nodejs_` metrics. */
export function processMetrics(): Registry {
  const register = new Registry()
  collectDefaultMetrics({ register, eventLoopMonitoringPrecision: NEVER_MS })
  // These need another timer, and add its interval to every delay.
  for (const part of ['min', 'max', 'mean', 'stddev', 'p50', 'p90', 'p99']) {
    register.removeSingleMetric(`nodejs_eventloop_lag_${part}_seconds`)
  }
  // These gauges are named like counters, which `promtool check metrics` refuses.
  for (const part of ['handles', 'requests', 'resources']) register.removeSingleMetric(`nodejs_active_${part}_total`)
  return register
}
