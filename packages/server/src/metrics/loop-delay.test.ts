import { type Clock, ManualClock, silentLogger } from '@cordillera/base'
import { expect, it } from 'vitest'
import { createServerDeps } from '../server-deps.js'
import { ServerMetrics } from './server-metrics.js'

it('the event loop delay excludes the sampling interval', async () => {
  const clock = new ManualClock()
  const busy = {
    now: () => clock.now(),
    after: (delayMs: number, callback: () => void) => clock.after(delayMs + 70, callback),
  } as Partial<Clock> as Clock
  const metrics = new ServerMetrics(createServerDeps({ clock: busy, logger: silentLogger }))
  await clock.next()
  const text = await metrics.text()
  expect(text).toContain('cordillera_event_loop_delay_seconds_sum 0.07\n')
  expect(text).toContain('cordillera_event_loop_delay_seconds_count 1\n')
  expect(text).not.toMatch(/nodejs_eventloop_lag_(min|max|mean|stddev|p50|p90|p99)/)
  metrics.close()
  expect(await clock.next()).toBe(false)
})
