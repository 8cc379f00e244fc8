import { expect, test } from 'vitest'
import { report } from './report.mjs'
import { WORKLOADS } from './workloads.mjs'

test.each([
  { ours: [50, 70, 60], theirs: [40, 30, 20], cells: '| **60** (50–70) | 30 (20–40) |' },
  { ours: [40, 30, 20], theirs: [50, 70, 60], cells: '| 30 (20–40) | **60** (50–70) |' },
  { ours: [35, 70, 60], theirs: [30, 40, 20], cells: '| 60 (35–70) | 30 (20–40) |' },
  { ours: [60], theirs: [30], cells: '| 60 (60–60) | 30 (30–30) |' },
])('a winner needs several rounds that all agree: $ours against $theirs', ({ ours, theirs, cells }) => {
  const turns = [ours, theirs].map((rates) => rates.map((perSec) => ({ perSec, p99Ms: 1 })))
  const rows = [{ operation: Object.keys(WORKLOADS)[0], inFlight: 1, turns }]
  expect(report(['ours', 'theirs'], rows, { rounds: ours.length, seconds: 1 })).toContain(cells)
})
