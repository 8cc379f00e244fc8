import { expect, test } from 'vitest'
import { checkDiskSpeed } from './disk-checks.js'
import type { Facts } from './facts.js'

test('the advice for a stalled process names its machine, because only that can be drained', () => {
  const report = { nodeId: 4, store: { condition: 'stalled' }, vitals: { disk: { syncMs: 5_000 } } }
  const facts = { reports: [report], machineOf: () => 1, timeAgo: () => '' } as unknown as Facts
  expect([...checkDiskSpeed(facts)]).toMatchObject([{ nodes: [4], next: expect.stringContaining('node drain 1,') }])
})
