import { ManualClock, silentLogger } from '@cordillera/base'
import { applyEntry, joinBlocks, RangeMetadata, type TransactionStep, WriteBlockBuilder } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { AbandonedTransactions } from './abandoned-transactions.js'
import type { NodeContext } from './node-context.js'

it('spares a staged transaction until its heartbeats stop', () => {
  const clock = new ManualClock()
  const session = { nodeId: 2, incarnation: 1 }
  const transaction = { ...session, sequence: 1 }
  const descriptor = { rangeId: 2, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas: [] }
  const metadata = new RangeMetadata()
  const view = {
    descriptor,
    metadata,
    versionOf: () => 0,
    endOf: () => 0,
    modifiedOf: () => undefined,
    idempotencyRecordOf: () => undefined,
  }
  let sequence = 0
  const apply = (step: TransactionStep): void => {
    const block = new WriteBlockBuilder(1, session).transact(++sequence, 'a', step).take(1)
    applyEntry(view, joinBlocks(0, 10 * sequence, [block]))
  }
  const abort = vi.fn(async () => 'over')
  const cleaner = new AbandonedTransactions({
    ...{ nodeId: 1, clock, logger: silentLogger, calls: { canReach: () => true } },
    replicas: { awake: () => [{ isUsable: true, descriptor, state: { metadata } }] },
    router: { transactions: { abort } },
  } as unknown as NodeContext)
  const runRounds = (seconds: number, beforeEach = (): void => {}): void => {
    for (let i = 0; i < seconds; i++) {
      beforeEach()
      cleaner.onRound()
      clock.advance(1_000)
    }
  }

  const mutations = [{ kind: 'delete', key: 'a' }] as const
  apply({ step: 'lock', transaction, begunAfter: 1, primaryKey: 'a', mutations, secondaryKeys: [] })
  runRounds(60, () => apply({ step: 'stage', transaction }))
  expect(abort).not.toHaveBeenCalled()
  expect(metadata.transactions.recordOf(transaction)).toMatchObject({ state: 'staged', version: 20 })
  runRounds(4)
  expect(abort).toHaveBeenCalledOnce()
})
