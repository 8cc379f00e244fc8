import { type Clock, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { createServerDeps } from '../server-deps.js'
import { FakeNode } from '../testing/fake-node.js'
import { ServerMetrics } from './server-metrics.js'

it('the event loop delay excludes the sampling interval', async () => {
  const clock = new ManualClock()
  const busy = {
    now: () => clock.now(),
    after: (delayMs: number, callback: () => void) => clock.after(delayMs + 70, callback),
  } as Partial<Clock> as Clock
  const metrics = new ServerMetrics(createServerDeps({ clock: busy, logger: silentLogger }))
  await clock.next()
  const text = metrics.text()
  expect(text).toContain('cordillera_event_loop_delay_seconds_sum 0.07\n')
  expect(text).toContain('cordillera_event_loop_delay_seconds_count 1\n')
  metrics.close()
  expect(await clock.next()).toBe(false)
})

it('the metrics of the node are 0 until it has started', async () => {
  const names = ['errors_total{code="A"}', 'errors_total{code="B"}']
  const nodeMetrics = names.map((name) => ({ name, type: 'counter' as const, help: 'Errors by code' }))
  const deps = createServerDeps({ clock: new ManualClock(), logger: silentLogger, nodeMetrics })
  const metrics = new ServerMetrics(deps)
  expect(metrics.text()).toContain('cordillera_ready 0\n')
  expect(metrics.text()).toContain(`# TYPE cordillera_errors_total counter
cordillera_errors_total{code="A"} 0
cordillera_errors_total{code="B"} 0
`)
  deps.requestGate.serve(new FakeNode())
  expect(metrics.text()).toContain('cordillera_ready 1\n')
  expect(metrics.sample()).toContainEqual(['cordillera_errors_total{code="A"}', 7])
})
