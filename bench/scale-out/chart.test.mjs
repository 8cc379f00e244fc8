import { expect, test } from 'vitest'
import { drawChart, spreadLabels, ticksFor } from './chart.mjs'
import { exampleRecord } from './example-record.mjs'

test('an axis has round ticks that cover the highest value', () => {
  expect(ticksFor(182)).toEqual([0, 50, 100, 150, 200])
  expect(ticksFor(2_908)).toEqual([0, 500, 1_000, 1_500, 2_000, 2_500, 3_000])
  expect(ticksFor(2.5)).toEqual([0, 1, 2, 3])
})

test('close labels move apart', () => {
  expect(spreadLabels([{ y: 52 }, { y: 200 }, { y: 50 }])).toEqual([{ y: 50 }, { y: 66 }, { y: 200 }])
})

test('the chart names its rates, and says what limited them', () => {
  const svg = drawChart([exampleRecord()])
  for (const words of ['limit: 121', 'Cordillera: 105', 'etcd: 12', 'one machine', '8 Mbit/s were the limit']) {
    expect(svg).toContain(words)
  }
  expect(svg).not.toMatch(/NaN|undefined/)
})
