import { CLIENT_IDS_FROM, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { applyEntry, joinBlocks, RangeMetadata, type TransactionStep, WriteBlockBuilder } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { AbandonedTransactionResolver } from './abandoned-transaction-resolver.js'
import type { NodeContext } from './node-context.js'

/** A leader with the record of a staged transaction, whose coordinator is `nodeId`. */
function stage(nodeId: number) {
  const clock = new ManualClock()
  const session = { nodeId, incarnation: 1 }
  const transaction = { ...session, sequence: 1 }
  const descriptor = { rangeId: 2, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas: [] }
  const metadata = new RangeMetadata()
  const view = {
    descriptor,
    metadata,
    versionOf: () => 0,
    endOf: () => 0,
    modifiedOf: () => undefined,
    valueHeaderOf: () => undefined,
    idempotencyRecordOf: () => undefined,
  }
  let sequence = 0
  const apply = (step: TransactionStep): void => {
    const block = new WriteBlockBuilder(1, session).transact(++sequence, 'a', step).take(1)
    applyEntry(view, joinBlocks(0, 10 * sequence, [block]))
  }
  const abort = vi.fn(async () => 'over')
  const running = [transaction.sequence]
  const rpc = { canReach: () => true, handle: () => {}, tryCall: async () => running }
  const leaders = [{ isReadyLeader: true, descriptor, state: { metadata } }]
  const resolver = new AbandonedTransactionResolver({
    ...{ nodeId: 1, identity: { incarnation: 2 }, clock, logger: silentLogger, rpc },
    replicas: { awake: () => leaders },
    router: { transactions: { stepSender: { abort } } },
  } as unknown as NodeContext)
  const runRounds = async (seconds: number, beforeEach = (): void => {}): Promise<void> => {
    for (let i = 0; i < seconds; i++) {
      beforeEach()
      resolver.onRound()
      await clock.run(sleep(clock, 1_000))
    }
  }

  const mutations = [{ kind: 'delete', key: 'a' }] as const
  apply({ step: 'lock', transaction, begunAfter: 1, primaryKey: 'a', mutations, secondaryKeys: [] })
  const heartbeat = () => apply({ step: 'stage', transaction })
  heartbeat()
  return {
    resolver,
    leaders,
    abort,
    heartbeat,
    running,
    runRounds,
    record: () => metadata.transactions.recordOf(transaction),
  }
}

it('ends the transactions of its own earlier runs without waiting for a round', async () => {
  const { resolver, abort } = stage(1)
  await resolver.finishNow()
  expect(abort).toHaveResolved()
})

it.each(['its heartbeats stop', 'its coordinator gives up'])('spares a transaction until %s', async (end) => {
  const { abort, heartbeat, record, running, runRounds } = stage(2)
  if (end === 'its heartbeats stop') running.pop()
  await runRounds(120, () => running.length === 0 && heartbeat())
  expect(abort).not.toHaveBeenCalled()
  expect(record()).toMatchObject({ state: 'staged', version: 20 })
  running.pop()
  await runRounds(4)
  expect(abort).toHaveBeenCalled()
})

it.each([
  ['by saying that its transaction runs', 90, false],
  ['by sending heartbeats', 1_800, true],
])('a client can keep its keys locked %s for only %i s', async (_, seconds, hasHeartbeats) => {
  const { abort, heartbeat, runRounds } = stage(CLIENT_IDS_FROM)
  await runRounds(seconds, () => hasHeartbeats && heartbeat())
  expect(abort).not.toHaveBeenCalled()
  await runRounds(1, () => hasHeartbeats && heartbeat())
  expect(abort).toHaveBeenCalled()
})

it('ends the transactions of a client that gave them one id in two ranges, and left', async () => {
  const { abort, leaders, running, runRounds } = stage(CLIENT_IDS_FROM)
  const twin = stage(CLIENT_IDS_FROM)
  twin.heartbeat()
  leaders.push(...twin.leaders.map((leader) => ({ ...leader, descriptor: { ...leader.descriptor, rangeId: 3 } })))
  running.pop()
  await runRounds(4)
  expect(abort).toHaveBeenCalledTimes(2)
})
