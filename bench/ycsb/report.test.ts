import { expect, test } from 'vitest'
import { NOT_STEADY } from '../support/rounds.ts'
import { report } from './report.ts'

test.each([
  { ours: [50, 70, 60], theirs: [40, 30, 20], cells: '| **60** (50–70) | 30 (20–40) |' },
  { ours: [40, 30, 20], theirs: [50, 70, 60], cells: '| 30 (20–40) | **60** (50–70) |' },
  { ours: [35, 70, 60], theirs: [30, 40, 20], cells: '| 60 (35–70) | 30 (20–40) |' },
  { ours: [60], theirs: [30], cells: '| 60 (60–60) | 30 (30–30) |' },
])('a winner needs several rounds that all agree: $ours against $theirs', ({ ours, theirs, cells }) => {
  const turns = [ours, theirs].map((rates) =>
    rates.map((perSec) => ({ perSec, p99Ms: 1, cpuMicros: 1, clientCpuMicros: 1 })),
  )
  const rows = [{ operation: 'A' as const, inFlight: 1, turns }]
  expect(report(['ours', 'theirs'], rows, { rounds: ours.length, seconds: 1 })).toContain(cells)
})

test('the report has medians with their spread, and marks only a system whose rates still rise', () => {
  const turnsOf = (rates: number[]) => rates.map((perSec) => ({ perSec, p99Ms: 2, cpuMicros: 30, clientCpuMicros: 10 }))
  const turns = [turnsOf([1_000, 1_234, 2_000]), turnsOf([100, 50, 105])]
  const text = report(['cold', 'warm'], [{ operation: 'C', inFlight: 64, turns }], { rounds: 3, seconds: 1 })
  expect(text).toContain('| C: only reads | 64 | **1,230** (1,000–2,000) | 100 (50–105) |')
  expect(text).toContain('| C: only reads | 64 | 2 (40) | 2 (40) |')
  expect(text.split('\n').slice(-2)).toEqual([`- cold: 1.00, 1.23, 2.00, ${NOT_STEADY}`, '- warm: 1.00, 0.50, 1.05'])
})

test('ratios pair the rounds, and a system that lacks a workload has an empty cell', () => {
  const turnsOf = (...rates: number[]) =>
    rates.map((perSec) => ({ perSec, p99Ms: 2, cpuMicros: 3, clientCpuMicros: 1 }))
  const rows = [
    { operation: 'metering' as const, inFlight: 64, turns: [turnsOf(60, 90, 80), turnsOf(30, 10, 20)] },
    { operation: 'metering-puts' as const, inFlight: 64, turns: [turnsOf(120, 90, 100), []] },
  ]
  const text = report(['ours', 'theirs'], rows, { rounds: 3, seconds: 1 })
  expect(text).toContain('| 64 | 100 (90–120) |  |')
  expect(text.match(/^- .* over .*/gm)).toEqual([
    '- metering-64 over theirs: 4.00 (2.00 to 9.00)',
    '- metering-64 over metering-puts: 0.80 (0.50 to 1.00)',
  ])
  expect(text).toContain('- theirs: 1.00, 0.33, 0.67')
})
