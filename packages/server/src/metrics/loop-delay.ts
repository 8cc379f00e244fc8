import { type Clock, everyTick, type Timer } from '@cordillera/base'
import { Histogram, type Registry } from 'prom-client'

const TICK_MS = 100
const BUCKETS_SECONDS = [0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5]
/** These metrics of prom-client need another timer, and add its interval to every delay. */
const REPLACED = ['min', 'max', 'mean', 'stddev', 'p50', 'p90', 'p99']

/** Samples the event loop delay. The node ticks at the same moments, so this adds no wake-ups. */
export function sampleLoopDelay(clock: Clock, registry: Registry): Timer {
  for (const part of REPLACED) registry.removeSingleMetric(`nodejs_eventloop_lag_${part}_seconds`)
  const delays = new Histogram({
    name: 'cordillera_event_loop_delay_seconds',
    help: 'Delay of timers on the event loop',
    buckets: BUCKETS_SECONDS,
    registers: [registry],
  })
  return everyTick(clock, TICK_MS, (lateMs) => delays.observe(Math.max(0, lateMs) / 1_000))
}
