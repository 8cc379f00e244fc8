import { sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { ReadinessProbeMonitor } from './readiness-probe-monitor.js'

const STOP_MS = 60_100
const checks = (intervalMs: number, fromMs = 0): number[] =>
  Array.from({ length: (90_000 - fromMs) / intervalMs }, (_, i) => fromMs + i * intervalMs)

/** How long a node waits if it is checked at these times and stops at `STOP_MS`. */
async function waitMs(timesMs: readonly number[], unreadyFromMs = STOP_MS, balancers = 1): Promise<number> {
  const clock = new ManualClock()
  const monitor = new ReadinessProbeMonitor(clock)
  for (const [i, atMs] of timesMs.entries())
    clock.after(atMs, () => monitor.onCheck(`10.0.0.${i % balancers}`, atMs < unreadyFromMs))
  const stop = async (): Promise<number> => {
    await sleep(clock, STOP_MS)
    const startMs = clock.now()
    await monitor.untilDropped()
    return clock.now() - startMs
  }
  return clock.run(stop())
}

it('a balancer gets time for three failed checks, but at most ten seconds', async () => {
  expect(await waitMs(checks(1_000))).toBe(3_750)
  expect(await waitMs(checks(200))).toBe(3_750)
  expect(await waitMs(checks(2_000))).toBe(6_750)
  expect(await waitMs(checks(10_000))).toBe(10_000)
})

it('a balancer counts from its first check, and after one failed check', async () => {
  expect(await waitMs(checks(1_000, 60_000))).toBe(3_750)
  expect(await waitMs(checks(1_000), 59_500)).toBe(3_750)
})

it('a node does not wait if no balancer takes it for ready', async () => {
  expect(await waitMs([])).toBe(0)
  expect(await waitMs([50_000, 57_000])).toBe(0)
  expect(await waitMs(checks(1_000), 50_000)).toBe(0)
})

it('a script that has just waited for readiness delays a stop by one missing check', async () => {
  expect(await waitMs([59_960, 59_980, 60_000])).toBe(1_650)
})

it('two balancers that check in turns each get time for three failed checks', async () => {
  expect(await waitMs(checks(1_000), STOP_MS, 2)).toBe(6_750)
})
