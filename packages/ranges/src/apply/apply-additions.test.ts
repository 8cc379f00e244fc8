import { Buffer } from 'node:buffer'
import { Protocol } from '@cordillera/base'
import { describe, expect, it } from 'vitest'
import {
  expiringOutcome,
  notAnIntegerAtOutcome,
  OUTCOME_LOCKED,
  OUTCOME_UNREADABLE,
  outcomeKind,
  outOfBoundsAtOutcome,
} from '../commands/outcome.js'
import type { Mutation, TransactionStep } from '../commands/transaction-command.js'
import { checkWriteBlock, conditionsOf, holdsPut, joinBlocks, WriteBlockBuilder } from '../commands/write-block.js'
import type { WriteGuard } from '../commands/write-guard.js'
import { COUNTER_BOUND } from '../limits.js'
import { applyEntry } from './apply-entry.js'
import { UNREADABLE } from './apply-transaction.js'
import { RangeMetadata } from './range-metadata.js'

const session = { nodeId: 7, incarnation: 1 }
const transaction = { ...session, sequence: 1 }
const add = (key: string, by: number, more = {}): Mutation => ({ kind: 'add', key, by, ...more })
const put = (key: string, value: string): Mutation => ({ kind: 'put', key, value: Buffer.from(value) })
const group = (...mutations: Mutation[]): TransactionStep => ({ step: 'group', mutations })
const lock = (...mutations: Mutation[]): TransactionStep => {
  return { step: 'lock', transaction, begunAfter: 0, primaryKey: mutations[0]!.key, mutations, secondaryKeys: [] }
}
const commit: TransactionStep = { step: 'commit', transaction }

function blockOf(steps: TransactionStep[], first = 1, guard?: WriteGuard, protocol: number = Protocol.addInBatches) {
  const builder = new WriteBlockBuilder(1, session, 64, protocol)
  for (const [i, step] of steps.entries()) builder.transact(first + i, 'c', step, guard)
  return builder.take(1)
}

class TestRange {
  metadata = new RangeMetadata()
  readonly history: [version: number, value: string][] = []
  readonly data = new Map<string, { version: number; value: Uint8Array; expiresAt?: number | undefined }>()
  #sequence = 1
  protocol: number = Protocol.addInBatches

  constructor(value?: string, expiresAt?: number, version = 5) {
    if (value !== undefined) this.data.set('c', { version, value: Buffer.from(value), expiresAt })
  }

  get counter() {
    const found = this.data.get('c')
    return found && { ...found, value: String(found.value) }
  }

  /** Applies the steps in one entry, and returns their outcomes. */
  apply(at: number, steps: TransactionStep[], guard?: WriteGuard) {
    const block = blockOf(steps, this.#sequence, guard, this.protocol)
    this.#sequence += steps.length
    checkWriteBlock(block)
    const view = {
      descriptor: { rangeId: 2, start: 'a', end: 'z', epoch: { version: 1, confVersion: 1 }, replicas: [] },
      metadata: this.metadata,
      versionOf: (key: string) => this.data.get(key)?.version ?? 0,
      endOf: () => 0,
      modifiedOf: (key: string) => this.data.get(key),
      valueHeaderOf: () => undefined,
      idempotencyRecordOf: () => undefined,
    }
    const { writes, results } = applyEntry(view, joinBlocks(0, at, [block]))
    for (const { key, version, value, expiresAt } of writes) this.data.set(key, { version, value: value!, expiresAt })
    for (const { key, version, value } of writes) if (key === 'c') this.history.push([version, String(value)])
    // Every intent must survive a restart.
    this.metadata = RangeMetadata.decode(this.metadata.encode(this.protocol))
    return results[0]!.kind === 'applied' ? results[0]!.outcomes : []
  }
}

describe('an addition in a group', () => {
  it('builds on the earlier commands of its entry, and answers with a version', () => {
    const range = new TestRange('40')
    expect(range.apply(100, [group(add('c', 5), put('d', 'x')), group(add('c', -3))])).toEqual([100, 101])
    expect(range.counter).toEqual({ version: 101, value: '42' })
  })

  it.each(['text', '1.5', String(COUNTER_BOUND - 1)])('fails the whole group if it finds %s', (value) => {
    const range = new TestRange(value)
    const [outcome] = range.apply(100, [group(put('b', 'x'), add('d', 1), add('c', 1))])
    expect([outcome, outcomeKind(outcome!)]).toEqual([notAnIntegerAtOutcome(2), 'not-an-integer'])
    expect([...range.data.keys()]).toEqual(['c'])
  })

  it('does not take a damaged value for an absent one', () => {
    expect(new TestRange('1', undefined, UNREADABLE).apply(100, [group(add('c', 1))])).toEqual([OUTCOME_UNREADABLE])
  })

  it('keeps an expiry, and starts anew at the very version at which that is reached', () => {
    const range = new TestRange('40', 101)
    range.apply(100, [group(add('c', 1, { ttlMs: 2 }))])
    expect(range.counter).toEqual({ version: 100, value: '41', expiresAt: 101 })
    const expiring = new TestRange('40', 101)
    expiring.apply(100, [group(put('b', 'x')), group(add('c', 1, { ttlMs: 2 }))])
    expect(expiring.counter).toEqual({ version: 101, value: '1', expiresAt: 2_101 })
  })

  it.each([{ ifVersion: 5 }, { notAfter: 50 }])('fails %o if the value expires within its entry', (guard) => {
    const [, outcome] = new TestRange('40', 101).apply(100, [group(put('b', 'x')), group(add('c', 1, { guard }))])
    expect(outcomeKind(outcome!)).toBe('mismatch')
  })

  it('needs disk space, and only the few bytes of a counter from the old value', () => {
    const block = blockOf([group(add('c', 1)), group(add('c', 1))])
    expect(holdsPut(block)).toBe(true)
    expect(conditionsOf(joinBlocks(0, 100, [block]), 0)).toMatchObject({ keys: ['c'], modified: new Map([['c', 17]]) })
  })

  it('cannot be written in protocol 1', () => {
    const pending = expect.objectContaining({ code: 'UPGRADE_PENDING' })
    expect(() => blockOf([group(add('c', 1))], 1, undefined, Protocol.first)).toThrow(pending)
  })
})

describe('an addition in a lock step', () => {
  it('keeps even blind writes off its key until the commit writes the sum', () => {
    const range = new TestRange('40')
    range.apply(100, [lock(add('c', 2))])
    const blind = { ...lock(put('c', '0')), transaction: { ...session, sequence: 2 } }
    expect(range.apply(110, [blind, group(add('c', 1))])).toEqual([OUTCOME_LOCKED, OUTCOME_LOCKED])
    range.apply(120, [commit])
    expect(range.counter).toEqual({ version: 120, value: '42' })
  })

  it('waits for a blind write that holds its key', () => {
    const range = new TestRange('40')
    range.apply(100, [lock(put('c', '0'))])
    const later = { ...lock(add('c', 1)), transaction: { ...session, sequence: 2 } }
    expect(range.apply(110, [later])).toEqual([OUTCOME_LOCKED])
  })

  it('demands a commit before the expiry that the sum keeps', () => {
    expect(new TestRange('40', 500).apply(100, [lock(add('c', 2))])).toEqual([expiringOutcome(500)])
    const range = new TestRange('40', 500)
    range.apply(100, [lock(add('c', 2)), commit], { before: 500 })
    expect(range.counter).toEqual({ version: 101, value: '42', expiresAt: 500 })
  })

  it('counts the time to live of a new counter from the commit', () => {
    const range = new TestRange('40', 50)
    range.apply(100, [lock(add('c', 2, { ttlMs: 1 }))])
    range.apply(200, [commit])
    expect(range.counter).toEqual({ version: 200, value: '2', expiresAt: 1_200 })
  })
})

describe('additions that share a key', () => {
  const idOf = (sequence: number) => ({ ...session, nodeId: 8, sequence })
  /** The lock step of another range's transaction. */
  const hold = (sequence: number, mutation: Mutation) =>
    ({ ...lock(mutation), primaryKey: 'elsewhere', transaction: idOf(sequence) }) as TransactionStep
  const end = (sequence: number, version: number): TransactionStep => {
    return { step: 'resolve', transaction: idOf(sequence), version, keys: ['c'] }
  }
  const rangeWith = (...args: ConstructorParameters<typeof TestRange>) =>
    Object.assign(new TestRange(...args), { protocol: Protocol.sharedAdditions })

  it('take effect in the order of their versions, without those that abort', () => {
    const range = rangeWith('40', 9_000)
    const fence = { before: 9_000 }
    const holds = [hold(1, add('c', 1)), hold(2, add('c', 20)), hold(3, add('c', 300))]
    expect(range.apply(100, holds, fence)).toEqual([100, 101, 102])
    expect(range.apply(115, [group(add('c', -4), put('d', 'x'))])).toEqual([115])
    range.apply(130, [end(1, 120), end(3, 0)])
    expect([range.history, range.data.get('d')!.version]).toEqual([[], 115])
    range.apply(140, [end(2, 110)])
    expect(range.history).toEqual([
      [110, '60'],
      [115, '56'],
      [120, '57'],
    ])
    expect([range.counter!.expiresAt, range.metadata.transactions.isEmpty]).toEqual([9_000, true])
  })

  it.each([
    ['its floor if the other commits', add('c', -3), add('c', -3, { min: 0 })],
    ['its floor if the other aborts', add('c', 3), add('c', -6, { min: 0 })],
    ["the other's floor", add('c', -3, { min: 0 }), add('c', -3)],
    ['its ceiling', add('c', 3), add('c', 3, { max: 10 })],
    ["the other's ceiling", add('c', 3, { max: 10 }), add('c', 3)],
    ['the limit of a counter', add('c', COUNTER_BOUND - 9), add('c', 4)],
  ])('keep out one that could break %s', (_, first, second) => {
    for (const step of [hold(2, second), group(second)]) {
      const range = rangeWith('5')
      expect(range.apply(100, [hold(1, first), step])).toEqual([100, OUTCOME_LOCKED])
    }
  })

  it('admit those that reach a bound exactly, or that start beyond it', () => {
    const adds = [add('c', -2, { min: 0 }), add('c', -3, { min: 0 }), add('c', 4, { min: 4, max: 9 })]
    expect(
      rangeWith('5').apply(
        100,
        adds.map((one, i) => hold(i + 1, one)),
      ),
    ).toEqual([100, 101, 102])
  })

  it.each([
    [0, 130],
    [110, outOfBoundsAtOutcome(0)],
  ])('give a waiting one its verdict only once the other has ended at %i', (version, outcome) => {
    const range = rangeWith('1')
    const take = add('c', -1, { min: 0 })
    expect(range.apply(100, [hold(1, take), group(take), hold(3, add('c', 9))])).toEqual([
      100,
      OUTCOME_LOCKED,
      OUTCOME_LOCKED,
    ])
    range.apply(120, [end(1, version)])
    expect([range.apply(130, [group(take)]), range.counter!.value]).toEqual([[outcome], '0'])
  })

  it('share with no other kind of write', () => {
    const rivals = [put('c', '0'), add('c', 1, { guard: { ifVersion: 5 } })].map((one) => hold(2, one))
    for (const rival of rivals) {
      expect(rangeWith('5').apply(100, [hold(1, add('c', 1)), rival])).toEqual([100, OUTCOME_LOCKED])
      expect(rangeWith('5').apply(100, [rival, hold(1, add('c', 1))])).toEqual([100, OUTCOME_LOCKED])
    }
  })

  it.each([
    ['is absent', rangeWith()],
    ['has expired', rangeWith('5', 50)],
    ['is written in protocol 2', new TestRange('5')],
  ])('do not share a counter that %s', (_, range) => {
    expect(range.apply(100, [hold(1, add('c', 1)), hold(2, add('c', 1))])).toEqual([100, OUTCOME_LOCKED])
  })
})
