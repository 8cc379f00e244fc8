import { ManualClock, silentLogger, sleep } from '@cordillera/base'
import { applyEntry, joinBlocks, RangeMetadata, type TransactionStep, WriteBlockBuilder } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { AbandonedTransactions } from './abandoned-transactions.js'
import type { NodeContext } from './node-context.js'

it.each(['its heartbeats stop', 'its coordinator gives up'])('spares a transaction until %s', async (end) => {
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
  let running = end === 'its heartbeats stop' ? [] : [transaction.sequence]
  const calls = { canReach: () => true, handle: () => {}, tryAsk: async () => running }
  const cleaner = new AbandonedTransactions({
    ...{ nodeId: 1, clock, logger: silentLogger, calls },
    replicas: { awake: () => [{ isUsable: true, descriptor, state: { metadata } }] },
    router: { transactions: { abort } },
  } as unknown as NodeContext)
  const runRounds = async (seconds: number, beforeEach = (): void => {}): Promise<void> => {
    for (let i = 0; i < seconds; i++) {
      beforeEach()
      cleaner.onRound()
      await clock.run(sleep(clock, 1_000))
    }
  }

  const mutations = [{ kind: 'delete', key: 'a' }] as const
  apply({ step: 'lock', transaction, begunAfter: 1, primaryKey: 'a', mutations, secondaryKeys: [] })
  apply({ step: 'stage', transaction })
  await runRounds(60, () => running.length === 0 && apply({ step: 'stage', transaction }))
  expect(abort).not.toHaveBeenCalled()
  expect(metadata.transactions.recordOf(transaction)).toMatchObject({ state: 'staged', version: 20 })
  running = []
  await runRounds(4)
  expect(abort).toHaveBeenCalled()
})
