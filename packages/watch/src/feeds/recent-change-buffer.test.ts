import { MemoryBudget } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { itemsOf } from '../messages/change-page.js'
import { ChangeBufferBudget, RecentChangeBuffer } from './recent-change-buffer.js'

it('keeps the items of many spans within one limit, and serves no page with a gap', () => {
  const memory = new ChangeBufferBudget(new MemoryBudget(new ManualClock(), 8 << 20).pool('watch').open(0), 1 << 20)
  const spans = Array.from({ length: 100 }, () => new RecentChangeBuffer(memory, 0))
  const value = new Uint8Array(1_000)
  for (let version = 1; version <= 50; version++) {
    for (const span of spans) {
      span.append({ items: itemsOf([{ type: 'put', key: 'k', version, value }]), through: version })
      memory.makeRoom(span)
    }
    expect(memory.held.bytes).toBeLessThanOrEqual(1 << 20)
  }
  for (const span of spans) {
    expect(span.tryRead(span.since - 1)).toBeUndefined()
    expect(span.tryRead(span.since)!.items).toHaveLength(50 - span.since)
    span.release()
  }
  expect(memory.held.bytes).toBe(0)
})
