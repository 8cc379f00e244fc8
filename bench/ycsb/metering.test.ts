import { expect, test } from 'vitest'
import { sum } from '../support/summary.ts'
import { type MeteredEvent, runMetering, TENANTS } from './metering.ts'

const CALLS = 20_000

/** Runs the workload on a map, and returns the stored events. */
async function runOnMap(fault?: 'loses additions' | 'adds repeats' | 'loses events' | 'accepts repeats') {
  const events = new Map<string, MeteredEvent>()
  const totals: number[] = Array(TENANTS).fill(0)
  const meter = {
    keepsTotals: true,
    async record(event: MeteredEvent) {
      const isNew = !events.has(event.id)
      events.set(event.id, event)
      const total = totals[event.tenant]!
      if (fault === 'loses additions') await null
      if (isNew || fault === 'adds repeats') totals[event.tenant] = total + event.units
      return isNew || fault === 'accepts repeats'
    },
    async read(tenant: number) {
      const own = [...events.values()].filter((event) => event.tenant === tenant)
      if (fault === 'loses events') own.pop()
      return { total: totals[tenant]!, sumOfEvents: sum(own.map(({ units }) => units)) }
    },
  }
  await runMetering(meter, 1, (call) => Promise.all(Array.from({ length: CALLS }, call)))
  return [...events.values()]
}

test('a tenth of the calls are repeats, and one of 50 tenants sends half of the events', async () => {
  const events = await runOnMap()
  expect(events.length / CALLS).toBeCloseTo(0.9, 1)
  expect(events.filter(({ tenant }) => tenant === 0).length / events.length).toBeCloseTo(0.5, 1)
  expect(new Set(events.map(({ tenant }) => tenant)).size).toBe(50)
})

test.each([
  ['loses additions', 'has a total of'],
  ['adds repeats', 'has a total of'],
  ['loses events', 'has events of'],
  ['accepts repeats', 'were accepted as new'],
] as const)('a meter that %s fails the check', async (fault, message) => {
  await expect(runOnMap(fault)).rejects.toThrow(message)
})
