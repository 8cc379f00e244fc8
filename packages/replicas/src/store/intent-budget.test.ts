import { type Descriptor, WriteBlockBuilder } from '@cordillera/ranges'
import type { RangeReply } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { IntentBudget } from './intent-budget.js'

const transaction = { nodeId: 1, incarnation: 1, sequence: 1 }
const range = { rangeId: 2, replicas: [{ nodeId: 1 }, { nodeId: 2 }] } as unknown as Descriptor

it('refuses only the lock steps that the smallest replica has no memory for', () => {
  let held = 0
  const budget = new IntentBudget({ clock: { now: () => 0 }, bytesMax: 1 << 20, countBytes: () => held })
  const mutations = Array.from({ length: 1_100 }, (_, i) => ({ kind: 'delete', key: `k${i}` }) as const)
  const lock = { step: 'lock', transaction, begunAfter: 0, primaryKey: 'k', mutations, secondaryKeys: [] } as const
  const block = new WriteBlockBuilder(1).delete(1, 'k').transact(2, 'k', lock).take()
  const replies: RangeReply[] = []
  const admit = () => budget.admit(range, { kind: 'write', rangeId: 2, count: 2, block }, (one) => replies.push(one))
  budget.peers.set(3, 1)
  const answer = admit()!
  expect(admit()).toBeUndefined()
  expect(replies.pop()).toMatchObject({ reason: 'overloaded' })
  answer({ kind: 'unknown' })
  held = 300_000
  budget.peers.set(2, 400_000)
  expect(admit()).toBeUndefined()
  expect(replies.pop()).toMatchObject({ reason: 'memory-full', denied: [1], limitBytes: 400_000 })
  held = 0
  expect(admit()).toBeDefined()
})
