import { type LogFields, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { AuditLog } from './audit-log.js'

it.each([
  { sources: 1, linesMax: 2 },
  { sources: 5_000, linesMax: 202 },
])('counts a flood from $sources sources in a few lines', ({ sources, linesMax }) => {
  const lines: LogFields[] = []
  const clock = new ManualClock()
  const audit = new AuditLog({ clock, logger: { ...silentLogger, warn: (_, fields) => lines.push(fields!) } })
  for (let i = 0; i < 10_000; i++) audit.refuse('login-refused', `${i % sources}`, {})
  expect(lines[0]).toEqual({ audit: true, count: 1 })
  clock.advance(120_000)
  expect(lines.length).toBeLessThanOrEqual(linesMax)
  expect(lines.reduce((sum, { count }) => sum + Number(count), 0)).toBe(10_000)
  expect(clock.pendingTimers).toBe(0)
})
