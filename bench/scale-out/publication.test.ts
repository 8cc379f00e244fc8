import { expect, test } from 'vitest'
import type { Plan } from './cases.ts'
import { exampleRecord } from './example-record.ts'
import type { CaseRecord } from './figures.ts'
import { publicationOf } from './publication.ts'

const PAGE = 'above\n<!-- scale-out: generated -->\nstale\n<!-- scale-out: end -->\nbelow\n'
const publish = (...records: CaseRecord[]) => publicationOf(records, () => PAGE)
const withPlan = (changes: Pick<Plan, 'isQuick'>) => ({
  ...exampleRecord(),
  plan: { ...exampleRecord().plan, ...changes },
})

test('the last record of a case replaces the generated part of the page', () => {
  const files = publish(exampleRecord('put', { waited: 0.9 }), exampleRecord())
  expect(files['bench/RESULTS.md']).toContain('| `put` | 50 | 105 | 2.1 | 87 % | 30 s | 20 | 0 | 29 |  |')
  expect(files['bench/RESULTS.md']).toMatch(/^above\n.*\nbelow\n$/s)
  expect(files['bench/RESULTS.md']).not.toContain('stale')
  expect(JSON.parse(files['bench/results/scale-out.jsonl']!).steps).toEqual(exampleRecord().steps)
})

test('the chart has a point for each step, and gives rates in multiples of one leader', () => {
  const chart = publish(exampleRecord())['bench/results/scale-out.svg']!
  const [, line] = /aria-label="line".*? d="M([^"]+)"/.exec(chart)!
  expect(line!.split('L')).toHaveLength(exampleRecord().steps.length)
  expect(chart.match(/\w+, \d nodes: [\d.]+×/g)).toEqual([
    'etcd, 3 nodes: 1.0×',
    'Cordillera, 3 nodes: 1.7×',
    'Cordillera, 6 nodes: 3.5×',
  ])
  expect(publish({ ...exampleRecord(), etcd: {} })['bench/results/scale-out.svg']).not.toContain('etcd')
})

test("the chart marks the first step at which several ranges beat one leader's link", () => {
  const marksOf = (ranges: number, perSec: number) => {
    const record = exampleRecord('put', { perSec, placement: { ranges, moving: 0, leaders: [], replicas: [] } })
    return publish(record)['bench/results/scale-out.svg']!.match(/past a single leader/g)?.length ?? 0
  }
  expect([marksOf(2, 31), marksOf(2, 30), marksOf(1, 31)]).toEqual([1, 0, 0])
})

test('a poor result is published, and the text names a run whose links had room', () => {
  const poor = exampleRecord('new-keys', { perSec: 11, out: [0.5], failures: { TIMEOUT: 1 } })
  const page = publish(exampleRecord(), poor)['bench/RESULTS.md'].replaceAll('\n', ' ')
  expect(page).toContain('| `new-keys` | 11 | 11 | 1.0 | 9 % | never | 11 | 9 |')
  expect(page).toContain('were the limit, except in `new-keys`.')
})

test.each([
  ['the cores were too busy', exampleRecord('get', { waited: 0.9 })],
  ['it is a smoke test', withPlan({ isQuick: true })],
])('a record is refused if %s', (reason, record) => {
  expect(() => publish(record)).toThrow(reason)
})
