import { expect, test } from 'vitest'
import { exampleRecord } from './example-record.mjs'
import { publicationOf } from './publication.mjs'

const PAGE = 'above\n<!-- scale-out: generated -->\nstale\n<!-- scale-out: end -->\nbelow\n'
const publish = (...records) => publicationOf(records, () => PAGE)
const withPlan = (changes) => ({ ...exampleRecord(), plan: { ...exampleRecord().plan, ...changes } })

test('the last record of a case replaces the generated parts of the pages', () => {
  const files = publish(exampleRecord('put', { waited: 0.9 }), exampleRecord())
  expect(files['bench/RESULTS.md']).toContain('| `put` | 50 | 105 | 87 % | 30 s | 20 | 0 | 29 | 12 |')
  expect(files['README.md']).toMatch(/^above\n.*one machine, and their links were the limit.*\nbelow\n$/s)
  expect(files['README.md']).not.toContain('stale')
  expect(JSON.parse(files['bench/results/scale-out.jsonl']).steps).toEqual(exampleRecord().steps)
})

test('the chart shows the largest growth for puts and for gets', () => {
  const svg = publish(...['get', 'put', 'put-9', 'put-zipf'].map((name) => exampleRecord(name)))[
    'bench/results/scale-out.svg'
  ]
  expect(svg.match(/(Puts|Gets) of[^<]*/g)).toEqual([
    'Puts of 16 KiB a second, from 3 to 9 nodes',
    'Gets of 16 KiB a second, from 3 to 6 nodes',
  ])
})

test('a poor result outside the chart is published', () => {
  const record = exampleRecord('slow-link', { perSec: 11, out: [0.5], failures: { TIMEOUT: 1 } })
  expect(publish(record)['bench/RESULTS.md']).toContain('| `slow-link` | 11 | 11 | 10 % | never | 11 | 9 |')
})

test.each([
  ['the cores were too busy', exampleRecord('put-zipf', { waited: 0.9 })],
  ['it is a smoke test', withPlan({ isQuick: true })],
  ['no link was full', exampleRecord('put', { out: [0.5] })],
  ['requests failed', exampleRecord('put', { failures: { TIMEOUT: 1 } })],
  ['the chart needs etcd', { ...exampleRecord(), etcd: {} }],
  ['the chart needs default settings', withPlan({ settings: { rangeSplitEagerly: true } })],
])('a record is refused if %s', (reason, record) => {
  expect(() => publish(record)).toThrow(reason)
})
