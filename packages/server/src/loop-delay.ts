import { type Clock, everyTick, type Timer } from '@cordillera/base'
import { Histogram, type Registry } from 'prom-client'

const TICK_MS = 100
const BUCKETS_SECONDS = [0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5]
/** Of prom-client, which has a timer of its own for them, and reports its interval with every delay. */
const REPLACED = ['min', 'max', 'mean', 'stddev', 'p50', 'p90', 'p99']

/**
 * How late the event loop gets to what is due, ten times a second: no delay of more than that is missed.
 *
 * The node ticks as often, and at the same time: to look costs next to nothing.
 */
export class LoopDelay {
  readonly #timer: Timer

  constructor(clock: Clock, registry: Registry) {
    for (const part of REPLACED) registry.removeSingleMetric(`nodejs_eventloop_lag_${part}_seconds`)
    const delays = new Histogram({
      name: 'cordillera_event_loop_delay_seconds',
      help: 'Delay of timers on the event loop',
      buckets: BUCKETS_SECONDS,
      registers: [registry],
    })
    this.#timer = everyTick(clock, TICK_MS, (lateMs) => delays.observe(Math.max(0, lateMs) / 1_000))
  }

  close(): void {
    this.#timer.cancel()
  }
}
