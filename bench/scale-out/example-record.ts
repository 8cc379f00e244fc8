import { type CaseName, etcdSizesOf, planOf } from './cases.ts'
import type { CaseRecord, Step } from './figures.ts'

/** Invented records, for tests. */
export const FLAGS = {
  before: 30,
  after: 60,
  etcd: 30,
  step: 10,
  mbit: 8,
  mtu: 9_000,
  'data-mib': 4,
  'queue-ms': 250,
  'value-bytes': 0,
  'in-flight': 0,
}

/** `changes` apply to each of Cordillera's steps. Six nodes have a limit of 121 puts a second. */
export function exampleRecord(name: CaseName = 'put', changes: Partial<Step> = {}): CaseRecord {
  const stepsOf = (rates: number[]) =>
    rates.map((perSec, i) => {
      const usage = { into: [0.2, 0.3], out: [0.95, 0.1], cores: 0.5, ran: 0.1, waited: 0.1 }
      return { atSeconds: 10 * (i + 1), perSec, p99Ms: 900, failures: {}, ...usage }
    })
  const plan = planOf(name, FLAGS)
  const steps = stepsOf([30, 40, 50, 20, 60, 100, 90, 100, 110]).map((step) => ({ ...step, ...changes }))
  const etcdRates = [
    [60, 28, 30],
    [40, 11, 13],
  ]
  const etcd = Object.fromEntries(etcdSizesOf(plan).map((size, i) => [size, stepsOf(etcdRates[i]!)]))
  return { commit: 'abcdef12', plan, steps, etcd }
}
