import { Buffer } from 'node:buffer'
import { ByteReader, ByteWriter, type Key, PROTOCOL_NEWEST, type Version } from '@cordillera/base'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { OUTCOME_ABORTED, OUTCOME_EXPIRED, OUTCOME_LOCKED } from '../commands/outcome.js'
import type { Mutation, TransactionId, TransactionStep } from '../commands/transaction-command.js'
import {
  checkWriteBlock,
  conditionsOf,
  decodeWriteBlock,
  holdsPut,
  joinBlocks,
  WriteBlockBuilder,
} from '../commands/write-block.js'
import type { Descriptor } from '../descriptors/descriptor.js'
import { applyEntry } from './apply-entry.js'
import { meetsOnlyClosedIntents } from './apply-transaction.js'
import { RangeMetadata } from './range-metadata.js'
import { TransactionTable } from './transaction-table.js'

const whole: Descriptor = {
  rangeId: 2,
  start: 'a',
  end: 'z',
  epoch: { version: 5, confVersion: 1 },
  replicas: [{ replicaId: 1, nodeId: 1, type: 'voter' }],
}
const session = { nodeId: 7, incarnation: 1 }
const bytes = (text: string): Buffer => Buffer.from(text)
const put = (key: Key, value: string, guard?: Mutation['guard']): Mutation => ({
  ...{ kind: 'put', key, value: bytes(value) },
  ...(guard && { guard }),
})

class TestRange {
  metadata = new RangeMetadata()
  readonly data = new Map<Key, { version: Version; value: string }>()
  #timestamp: Version
  #sequence = 1

  constructor(
    readonly descriptor = whole,
    begunAt = 100,
  ) {
    this.#timestamp = begunAt
  }

  versionOf(key: Key): Version {
    return this.data.get(key)?.version ?? 0
  }

  /** Applies one command in its own entry, ten timestamps after the previous one. */
  step(key: Key, step: TransactionStep, sequence = ++this.#sequence): number {
    return this.#apply((builder) => builder.transact(sequence, key, step), sequence)
  }

  put(key: Key, value: string): number {
    const sequence = ++this.#sequence
    return this.#apply((builder) => builder.put(sequence, key, bytes(value)), sequence)
  }

  begin(transaction: TransactionId, primaryKey: Key, mutation: Mutation, secondaryKeys: Key[] = []): number {
    const step = { step: 'lock', begunAfter: 0, transaction, primaryKey, mutations: [mutation], secondaryKeys } as const
    return this.step(mutation.key, step, mutation.key === primaryKey ? transaction.sequence : undefined)
  }

  #apply(add: (builder: WriteBlockBuilder) => void, sequence: number): number {
    const builder = new WriteBlockBuilder(this.descriptor.epoch.version, session)
    add(builder)
    const block = builder.take(Math.min(2, sequence))
    checkWriteBlock(block)
    this.#timestamp += 10
    const entry = joinBlocks(0, this.#timestamp, [block])
    const view = {
      descriptor: this.descriptor,
      metadata: this.metadata,
      versionOf: (key: Key) => this.versionOf(key),
      endOf: () => 0,
      modifiedOf: () => undefined,
      valueHeaderOf: () => undefined,
      idempotencyRecordOf: () => undefined,
    }
    const { writes, results } = applyEntry(view, entry)
    for (const { key, version, value } of writes) {
      if (version <= this.versionOf(key)) throw new Error('the versions of a key must rise')
      if (value === undefined) this.data.delete(key)
      else this.data.set(key, { version, value: Buffer.from(value).toString() })
    }
    const [result] = results
    if (result?.kind !== 'applied') throw new Error('the block was refused')
    return result.outcomes[0]!
  }
}

const transaction = (sequence: number): TransactionId => ({ ...session, sequence })
/** A condition that always holds, but makes the intent exclusive. */
const alone: Mutation['guard'] = { notAfter: Number.MAX_SAFE_INTEGER }

describe('a group', () => {
  it('writes all keys at one version', () => {
    const range = new TestRange()
    const version = range.step('b', { step: 'group', mutations: [put('b', '1'), put('c', '2')] })
    expect(Object.fromEntries(range.data)).toEqual({ b: { version, value: '1' }, c: { version, value: '2' } })
  })

  it('writes nothing if a condition fails or a key is locked', () => {
    const range = new TestRange()
    const old = range.put('c', 'old')
    const group = (guard: Mutation['guard']): number =>
      range.step('b', { step: 'group', mutations: [put('b', '1'), put('c', '2', guard)] })
    expect(group({ ifVersion: old + 1 })).toBe(-old)
    expect(group({ notAfter: old - 1 })).toBe(-old)
    range.begin(transaction(1000), 'c', put('c', 'new'))
    expect(group({ ifVersion: old })).toBe(OUTCOME_LOCKED)
    expect([...range.data.keys()]).toEqual(['c'])
  })

  it('is malformed if it has a duplicate key', () => {
    const mutations = [put('b', '1'), put('b', '2')]
    const corrupt = expect.objectContaining({ code: 'CORRUPT' })
    expect(() => new TestRange().step('b', { step: 'group', mutations })).toThrow(corrupt)
    const lock = {
      step: 'lock',
      begunAfter: 0,
      transaction: transaction(9),
      primaryKey: 'b',
      mutations,
      secondaryKeys: [],
    } as const
    expect(() => new TestRange().step('b', lock)).toThrow(corrupt)
  })

  it('gets its original outcome when it is retried', () => {
    const range = new TestRange()
    const step = { step: 'group', mutations: [put('b', '1')] } as const
    const version = range.step('b', step, 50)
    range.put('b', '2')
    expect(range.step('b', step, 50)).toBe(version)
    expect(range.data.get('b')!.value).toBe('2')
  })
})

describe('a transaction', () => {
  it('blocks other writers and takes effect at its commit version', () => {
    const range = new TestRange()
    const before = range.put('b', 'old')
    const since = range.begin(transaction(1000), 'b', put('b', 'new'), ['q'])
    expect(since).toBeGreaterThan(before)
    expect(range.put('b', 'other')).toBe(OUTCOME_LOCKED)
    expect(range.begin(transaction(1001), 'b', put('b', 'rival', alone))).toBe(OUTCOME_LOCKED)
    expect(range.data.get('b')).toEqual({ version: before, value: 'old' })
    const version = range.step('b', { step: 'commit', transaction: transaction(1000) })
    expect(range.data.get('b')).toEqual({ version, value: 'new' })
    expect(range.put('b', 'later')).toBeGreaterThan(version)
  })

  it('is forgotten together with others, unless it is undecided', () => {
    const range = new TestRange()
    for (const [i, key] of ['b', 'c', 'd'].entries()) range.begin(transaction(1000 + i), key, put(key, 'new'))
    range.step('b', { step: 'commit', transaction: transaction(1000) })
    range.step('d', { step: 'commit', transaction: transaction(1002) })
    range.step('b', { step: 'forget', transaction: transaction(1000), others: [1001, 1002, 1003] })
    expect([...range.metadata.transactions.records()]).toMatchObject([{ primaryKey: 'c' }])
  })

  it('never changes its outcome once committed or aborted', () => {
    const range = new TestRange()
    const [kept, lost] = [transaction(1000), transaction(1001)]
    range.begin(kept, 'b', put('b', 'kept'))
    range.begin(lost, 'c', put('c', 'lost'))
    const version = range.step('b', { step: 'commit', transaction: kept })
    expect(range.step('b', { step: 'abort', begunAfter: 0, transaction: kept })).toBe(version)
    expect(range.step('c', { step: 'abort', begunAfter: 0, transaction: lost })).toBe(OUTCOME_ABORTED)
    expect(range.step('c', { step: 'commit', transaction: lost })).toBe(OUTCOME_ABORTED)
    for (const one of [kept, lost]) range.step(one === kept ? 'b' : 'c', { step: 'forget', transaction: one })
    expect(range.metadata.transactions.isEmpty).toBe(true)
    expect(range.step('b', { step: 'abort', begunAfter: 0, transaction: kept })).toBe(version)
    expect(range.step('c', { step: 'abort', begunAfter: 0, transaction: lost })).toBe(OUTCOME_ABORTED)
    expect([...range.data.keys()]).toEqual(['b'])
  })

  it('cannot begin after an abort, however late its first lock step arrives', () => {
    const range = new TestRange()
    expect(range.step('b', { step: 'abort', begunAfter: 0, transaction: transaction(1000) })).toBe(OUTCOME_ABORTED)
    expect(range.begin(transaction(1000), 'b', put('b', 'late'))).toBe(OUTCOME_ABORTED)
    expect(range.metadata.transactions.isEmpty).toBe(true)
  })

  it('has expired once its coordinator has restarted', () => {
    const range = new TestRange()
    range.put('b', 'by incarnation 1')
    const earlier = { nodeId: 7, incarnation: 0, sequence: 5 }
    expect(range.step('b', { step: 'abort', begunAfter: 0, transaction: earlier })).toBe(OUTCOME_EXPIRED)
  })

  it('ignores a resolve step with a version from the future', () => {
    const range = new TestRange()
    const one = transaction(1000)
    range.begin(one, 'q', put('b', 'new'))
    range.step('b', { step: 'resolve', transaction: one, version: 2 ** 50, keys: ['b'] })
    expect(range.data.size).toBe(0)
    expect(range.put('b', 'other')).toBe(OUTCOME_LOCKED)
  })

  it('resolves only its own intents, and only once', () => {
    const range = new TestRange()
    const one = transaction(1000)
    range.begin(one, 'primary', put('b', 'new'))
    range.step('b', { step: 'resolve', transaction: transaction(1001), version: 400, keys: ['b'] })
    expect(range.metadata.transactions.hasIntents).toBe(true)
    range.step('b', { step: 'resolve', transaction: one, version: 115, keys: ['b'] })
    range.step('b', { step: 'resolve', transaction: one, version: 116, keys: ['b'] })
    expect(range.data.get('b')).toEqual({ version: 115, value: 'new' })
    range.begin(one, 'primary', { kind: 'delete', key: 'b' })
    range.step('b', { step: 'resolve', transaction: one, version: 0, keys: ['b'] })
    expect(range.data.get('b')!.value).toBe('new')
  })

  it('does not undo later writes when a duplicate lock step arrives late', () => {
    const range = new TestRange()
    const one = transaction(1000)
    const step = {
      step: 'lock',
      begunAfter: 0,
      transaction: one,
      primaryKey: 'primary',
      mutations: [put('b', 'new')],
      secondaryKeys: [],
    } as const
    range.begin(transaction(900), 'primary', put('b', 'rival', alone))
    expect(range.step('b', step, 1001)).toBe(OUTCOME_LOCKED)
    range.step('b', { step: 'resolve', transaction: transaction(900), version: 0, keys: ['b'] })
    // The dedup table records a successful lock step, but not a blocked one.
    const since = range.step('b', step, 1001)
    range.step('b', { step: 'resolve', transaction: one, version: since + 1, keys: ['b'] })
    range.put('b', 'later')
    expect(range.step('b', step, 1001)).toBe(since)
    expect(range.metadata.transactions.hasIntents).toBe(false)
    // Under a new sequence number the step writes an intent that is newer than the commit.
    range.step('b', step, 1002)
    range.step('b', { step: 'resolve', transaction: one, version: since + 1, keys: ['b'] })
    expect(range.data.get('b')!.value).toBe('later')
  })

  it('locks the keys of a range atomically, and resolves them together with its record', () => {
    const range = new TestRange()
    const [one, other] = [transaction(1000), transaction(1001)]
    const both = (id: TransactionId) => {
      const mutations = [put('b', '1'), put('c', '2')]
      return range.step(
        'b',
        { step: 'lock', begunAfter: 0, transaction: id, primaryKey: 'b', mutations, secondaryKeys: ['c'] },
        id.sequence,
      )
    }
    range.begin(other, 'q', put('c', 'rival', alone))
    expect(both(one)).toBe(OUTCOME_LOCKED)
    expect([...range.metadata.transactions.intents()].map(({ mutation }) => mutation.key)).toEqual(['c'])
    range.step('c', { step: 'resolve', transaction: other, version: 0, keys: ['c'] })
    expect(both(one)).toBeGreaterThan(0)
    const version = range.step('b', { step: 'commit', transaction: one })
    expect(Object.fromEntries(range.data)).toEqual({ b: { version, value: '1' }, c: { version, value: '2' } })
    expect(range.metadata.transactions.hasIntents).toBe(false)
  })

  it('cannot be forgotten while it is pending', () => {
    const range = new TestRange()
    range.begin(transaction(1000), 'b', put('b', 'new'))
    range.step('b', { step: 'forget', transaction: transaction(1000) })
    expect(range.metadata.transactions.recordOf(transaction(1000))?.state).toBe('pending')
  })

  it('locks a checked key without writing it', () => {
    const range = new TestRange()
    const version = range.put('b', 'seen')
    const check = { kind: 'check', key: 'b', guard: { ifVersion: version } } as const
    range.begin(transaction(1000), 'b', check)
    expect(range.put('b', 'other')).toBe(OUTCOME_LOCKED)
    range.step('b', { step: 'commit', transaction: transaction(1000) })
    expect(range.data.get('b')).toEqual({ version, value: 'seen' })
  })
})

describe('blind writes in transactions', () => {
  const [one, two, three] = [transaction(1000), transaction(1001), transaction(1002)]
  const commit = (range: TestRange, primaryKey: Key, id: TransactionId): Version =>
    range.step(primaryKey, { step: 'commit', transaction: id })
  /** Locks `k` for all three transactions, each with its own primary key. */
  const shared = (): TestRange => {
    const range = new TestRange()
    for (const [i, id] of [one, two, three].entries()) {
      range.begin(id, `primary${i}`, put(`primary${i}`, 'record'), ['k'])
      expect(range.begin(id, `primary${i}`, put('k', `${i + 1}`))).toBeGreaterThan(0)
    }
    return range
  }

  it('share a key and take effect in version order', () => {
    const range = shared()
    const order = [two, three, one]
    const versions = order.map((id) =>
      commit(range, id === one ? 'primary0' : id === two ? 'primary1' : 'primary2', id),
    )
    expect(range.data.get('k')).toEqual({ version: versions[2], value: '1' })
    expect(range.metadata.transactions.hasIntents).toBe(false)
  })

  it('wait for undecided intents that may commit at a lower version', () => {
    const range = new TestRange()
    const since = [one, two, three].map((id, i) => range.begin(id, 'a-primary', put('k', `${i + 1}`)))
    const resolve = (id: TransactionId, version: Version): Version =>
      range.step('k', { step: 'resolve', transaction: id, version, keys: ['k'] })
    // The other two may still commit below the third.
    resolve(three, since[2]! + 3)
    expect(range.data.get('k')).toBeUndefined()
    resolve(one, since[2]! + 1)
    expect(range.data.get('k')).toBeUndefined()
    expect([...range.metadata.transactions.intents()].map(({ version }) => version).sort()).toEqual([
      0,
      since[2]! + 1,
      since[2]! + 3,
    ])
    resolve(two, 0)
    expect(range.data.get('k')).toEqual({ version: since[2]! + 3, value: '3' })
    expect(range.metadata.transactions.isEmpty).toBe(true)
  })

  it('do not wait for an intent that can only commit later', () => {
    const range = new TestRange()
    const since = range.begin(one, 'a-primary', put('k', '1'))
    range.begin(two, 'a-primary', put('k', '2'))
    range.step('k', { step: 'resolve', transaction: one, version: since + 5, keys: ['k'] })
    expect(range.data.get('k')).toEqual({ version: since + 5, value: '1' })
  })

  it('cannot join once an exclusive writer waits for the key', () => {
    for (const wait of [
      (range: TestRange) => range.put('k', 'waits'),
      (range: TestRange) => range.step('k', { step: 'group', mutations: [put('k', 'waits')] }),
      (range: TestRange) => range.begin(two, 'a-primary', put('k', 'waits', alone)),
    ]) {
      const range = new TestRange()
      range.begin(one, 'a-primary', put('k', '1'))
      expect(wait(range)).toBe(OUTCOME_LOCKED)
      expect(range.begin(three, 'a-primary', put('k', '3'))).toBe(OUTCOME_LOCKED)
      range.step('k', { step: 'resolve', transaction: one, version: 0, keys: ['k'] })
      expect(wait(range)).toBeGreaterThan(0)
    }
  })

  it('are limited to 16 per key', () => {
    const range = new TestRange()
    const outcomes = Array.from({ length: 17 }, (_, i) =>
      range.begin(transaction(1000 + i), 'a-primary', put('k', `${i}`)),
    )
    expect(outcomes.filter((outcome) => outcome > 0)).toHaveLength(16)
    expect(outcomes[16]).toBe(OUTCOME_LOCKED)
  })

  it('block other writers without a log entry once all their keys are closed', () => {
    const range = new TestRange()
    const isRefused = (mutations: readonly Mutation[], step: 'group' | 'lock'): boolean => {
      const builder = new WriteBlockBuilder(whole.epoch.version, session)
      const lock = {
        step: 'lock',
        begunAfter: 0,
        transaction: three,
        primaryKey: 'a-primary',
        mutations,
        secondaryKeys: [],
      } as const
      builder.transact(9000, mutations[0]!.key, step === 'group' ? { step, mutations } : lock)
      return meetsOnlyClosedIntents(decodeWriteBlock(builder.take()), range.metadata.transactions)
    }
    range.begin(one, 'a-primary', put('k', '1'))
    range.begin(one, 'a-primary', put('m', '1'))
    expect([isRefused([put('k', '3')], 'lock'), isRefused([put('k', '3')], 'group')]).toEqual([false, false])
    range.put('k', 'waits')
    expect([isRefused([put('k', '3')], 'lock'), isRefused([put('k', '3')], 'group')]).toEqual([true, true])
    // The other key is still open.
    const both = [put('k', '3', alone), put('m', '3', alone)]
    expect([isRefused(both, 'lock'), isRefused(both, 'group')]).toEqual([false, false])
    range.put('m', 'waits')
    expect([isRefused(both, 'lock'), isRefused(both, 'group')]).toEqual([true, true])
  })

  it('cannot lock the same key twice', () => {
    const range = new TestRange()
    range.begin(one, 'a-primary', put('k', '1'))
    expect(range.begin(one, 'a-primary', put('k', 'again'))).toBe(OUTCOME_LOCKED)
  })

  it('survive encoding while they are committed and waiting', () => {
    const range = shared()
    const version = range.metadata.transactions.intentsOf('k').at(-1)!.since + 5
    range.step('k', { step: 'resolve', transaction: three, version, keys: ['k'] })
    range.put('k', 'waits')
    const read = RangeMetadata.decode(range.metadata.encode(PROTOCOL_NEWEST))
    expect([...read.transactions.intents()]).toEqual([...range.metadata.transactions.intents()])
    expect(read.transactions.intentsOf('k').map((lock) => [lock.version, lock.isClosed])).toContainEqual([
      version,
      true,
    ])
  })
})

describe('intents and records', () => {
  const cut = 'm'
  const left = { start: 'a', end: cut }
  const right = { start: cut, end: 'z' }

  it('follow their keys through a split and a merge', () => {
    const range = new TestRange()
    const one = transaction(1000)
    range.begin(one, 'b', put('b', '1'), ['q'])
    range.begin(one, 'b', put('q', '2'))
    const [l, r] = [range.metadata.copyWithin(left), range.metadata.copyWithin(right)]
    expect([l.transactions.recordOf(one)?.state, r.transactions.recordOf(one)]).toEqual(['pending', undefined])
    expect([...l.transactions.intents(), ...r.transactions.intents()].map(({ mutation }) => mutation.key)).toEqual([
      'b',
      'q',
    ])
    const united = l.unite(r)
    expect(united.transactions.recordOf(one)).toEqual(range.metadata.transactions.recordOf(one))
    expect(RangeMetadata.decode(united.encode(PROTOCOL_NEWEST)).encode(PROTOCOL_NEWEST)).toEqual(
      united.encode(PROTOCOL_NEWEST),
    )
  })

  it('keep an outcome decided between a split and a merge, in either half', () => {
    for (const primaryKey of ['b', 'q']) {
      for (const step of ['commit', 'abort'] as const) {
        const range = new TestRange()
        const one = transaction(1000)
        range.begin(one, primaryKey, put(primaryKey, '1'))
        const halves = [left, right].map((span) => {
          const half = new TestRange({ ...whole, ...span })
          half.metadata = range.metadata.copyWithin(span)
          return half
        }) as [TestRange, TestRange]
        const half = halves[primaryKey === 'b' ? 0 : 1]
        const outcome = half.step(primaryKey, { step, begunAfter: 0, transaction: one }, 2000)
        half.step(primaryKey, { step: 'forget', transaction: one }, 2001)
        const again = new TestRange(whole, 200)
        again.metadata = halves[0].metadata.unite(halves[1].metadata)
        expect(again.step(primaryKey, { step: 'abort', begunAfter: 0, transaction: one }, 2002)).toBe(outcome)
      }
    }
  })
})

/** Turns decoded puts into plain objects for comparison. */
function spelledOut(step: TransactionStep): TransactionStep {
  if (step.step !== 'group' && step.step !== 'lock') return step
  const mutations = step.mutations.map((one): Mutation => {
    const { key, guard } = one
    return one.kind === 'put' ? { kind: 'put', key, value: one.value, guard } : one
  })
  return { ...step, mutations }
}

describe('transaction steps', () => {
  const key = fc.uint8Array({ maxLength: 8 }).map((raw) => Buffer.from(raw).toString('latin1'))
  const value = fc.uint8Array({ maxLength: 30 }).map((raw) => Buffer.from(raw))
  const number = fc.nat(Number.MAX_SAFE_INTEGER)
  const guard = fc.record(
    { ifVersion: number, notAfter: number, ifPresent: fc.constant(true as const) },
    { requiredKeys: [] },
  )
  const guarded = fc.oneof(
    fc.constant({}),
    guard.filter((one) => Object.keys(one).length > 0).map((one) => ({ guard: one })),
  )
  const mutation: fc.Arbitrary<Mutation> = fc.oneof(
    fc.tuple(key, value, guarded).map(([k, v, g]) => ({ kind: 'put' as const, key: k, value: v, ...g })),
    fc
      .tuple(fc.constantFrom('delete' as const, 'check' as const), key, guarded)
      .map(([kind, k, g]) => ({ kind, key: k, ...g })),
  )
  const mutations = fc.uniqueArray(mutation, { minLength: 1, maxLength: 4, selector: (one) => one.key })
  const id = fc.record({ nodeId: number.map((n) => Math.max(1, n)), incarnation: number, sequence: number })
  const step: fc.Arbitrary<TransactionStep> = fc.oneof(
    mutations.map((list) => ({ step: 'group' as const, mutations: list })),
    fc.record({
      ...{ step: fc.constant('lock' as const), transaction: id, begunAfter: number, primaryKey: key },
      mutations,
      secondaryKeys: fc.array(key, { maxLength: 3 }),
    }),
    fc.record({ step: fc.constantFrom('commit' as const, 'forget' as const), transaction: id }),
    fc.record({ step: fc.constant('abort' as const), transaction: id, begunAfter: number }),
    fc.record({
      ...{ step: fc.constant('resolve' as const), transaction: id, version: number },
      keys: fc.array(key, { maxLength: 3 }),
    }),
    fc.constant({ step: 'recall' as const }),
  )

  it('round-trip, and damaged bytes are rejected safely', async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.tuple(key, step), { minLength: 1, maxLength: 4 }),
        number,
        fc.nat(),
        (steps, seed, at) => {
          const builder = new WriteBlockBuilder(1, session)
          for (const [i, [k, s]] of steps.entries()) builder.transact(i + 1, k, s)
          const block = builder.take()
          const commands = decodeWriteBlock(block).commands.map((command) => {
            if (command.kind !== 'transaction') throw new Error('transactions alone')
            return { ...command, step: spelledOut(command.step) }
          })
          expect(commands).toEqual(
            steps.map(([k, s], i) => ({ kind: 'transaction', sequence: i + 1, key: k, step: s })),
          )
          const bringsPut = steps.some(
            ([, s]) => (s.step === 'group' || s.step === 'lock') && s.mutations.some(({ kind }) => kind === 'put'),
          )
          expect(holdsPut(block)).toBe(bringsPut)
          const damaged = Buffer.from(block)
          damaged[at % damaged.length]! ^= 1 + (seed % 255)
          for (const read of [checkWriteBlock, decodeWriteBlock]) {
            try {
              read(damaged)
            } catch (error) {
              expect(error).toMatchObject({ code: 'CORRUPT' })
            }
          }
        },
      ),
    )
  })
})

describe('a forging client', () => {
  const lockOf = (mutations: Mutation[]) =>
    ({
      step: 'lock',
      transaction: transaction(1),
      begunAfter: 0,
      primaryKey: 'p',
      mutations,
      secondaryKeys: [],
    }) as const

  it('cannot pin a large log entry with a small intent', () => {
    const { metadata } = new TestRange()
    const builder = new WriteBlockBuilder(whole.epoch.version, session).put(1, 'big', new Uint8Array(100_000))
    const block = builder.transact(2, 'b', lockOf([put('b', 'one'), put('c', 'two')])).take()
    const view = {
      descriptor: whole,
      metadata,
      versionOf: () => 0,
      endOf: () => 0,
      modifiedOf: () => undefined,
      valueHeaderOf: () => undefined,
      idempotencyRecordOf: () => undefined,
    }
    applyEntry(view, joinBlocks(0, 100, [block]))
    const values = [...metadata.transactions.intents()].map(({ mutation }) => (mutation as { value: Uint8Array }).value)
    expect(values.map((value) => `${Buffer.from(value)} in ${value.buffer.byteLength}`)).toEqual([
      'one in 6',
      'two in 6',
    ])
  })

  it('keeps only its values after it was decoded from a larger buffer', () => {
    const range = new TestRange()
    range.step('b', lockOf([put('b', 'one'), put('c', 'two')]))
    const writer = new ByteWriter(65_536)
    range.metadata.transactions.encode(writer)
    expect(TransactionTable.decode(new ByteReader(writer.view())).memory).toEqual(range.metadata.transactions.memory)
  })

  it('pays for a buffer of values until its last intent is gone', () => {
    const range = new TestRange()
    const { transactions } = range.metadata
    range.step('b', lockOf([put('b', 'x'.repeat(100_000)), put('c', 'small')]))
    expect(transactions.memory.get(session.nodeId)).toBeGreaterThan(300_000)
    range.step('b', { step: 'resolve', transaction: transaction(1), version: 0, keys: ['b'] })
    expect(transactions.memory.get(session.nodeId)).toBeGreaterThan(100_000)
    range.step('c', { step: 'resolve', transaction: transaction(1), version: 0, keys: ['c'] })
    expect(transactions.memory.size).toBe(0)
  })

  it('cannot name more keys in a block than a router would', () => {
    const keys = Array.from({ length: 32_768 }, (_, i) => `b${i}`)
    const blockOf = (steps: number): Uint8Array => {
      const builder = new WriteBlockBuilder(1, session)
      for (let i = 0; i < steps; i++)
        builder.transact(i, 'b', { step: 'resolve', transaction: transaction(1), version: 0, keys })
      return builder.take()
    }
    expect(checkWriteBlock(blockOf(2)).count).toBe(2)
    expect(() => checkWriteBlock(blockOf(3))).toThrow('too many keys')
  })

  it('cannot give a key the same version twice', () => {
    const range = new TestRange()
    const both = [transaction(1000), transaction(1001)]
    const version = Math.max(...both.map((id) => range.begin(id, 'q', put('b', `${id.sequence}`)))) + 1
    for (const id of both) range.step('b', { step: 'resolve', transaction: id, version, keys: ['b'] })
    expect(range.data.get('b')).toEqual({ version, value: '1000' })
    expect(range.metadata.transactions.isEmpty).toBe(true)
  })

  it('cannot damage the dedup table with an abort that names itself', () => {
    const range = new TestRange()
    const abort = { step: 'abort', transaction: transaction(50), begunAfter: 0 } as const
    range.step('b', abort, 50)
    range.metadata = RangeMetadata.decode(range.metadata.encode(PROTOCOL_NEWEST))
    expect(range.step('b', abort, 50)).toBe(OUTCOME_ABORTED)
  })

  it('cannot hide the memory of a record behind short keys', () => {
    const range = new TestRange()
    const id = transaction(1000)
    const secondaryKeys = Array(1_000).fill('c')
    range.begin(id, 'b', put('b', ''), secondaryKeys)
    range.step('b', { step: 'enlist', transaction: id, secondaryKeys })
    expect(range.metadata.transactions.bytes).toBeGreaterThan(2_000 * 32)
    range.step('b', { step: 'abort', transaction: id, begunAfter: 0 })
    range.step('b', { step: 'forget', transaction: id })
    expect(range.metadata.transactions.bytes).toBe(0)
  })

  it('cannot make a range copy a whole record for each key that it enlists', () => {
    const range = new TestRange()
    const id = transaction(1000)
    range.begin(id, 'b', put('b', ''), ['c'])
    const keysIn = ({ transactions }: RangeMetadata) => transactions.recordOf(id)!.secondaryKeys
    const [before, copy] = [keysIn(range.metadata), range.metadata.copyWithin(whole)]
    range.step('b', { step: 'enlist', transaction: id, secondaryKeys: ['d'] })
    expect(keysIn(range.metadata)).toBe(before)
    expect([before, keysIn(copy)]).toEqual([['c', 'd'], ['c']])
  })

  it('cannot overflow the stack with conditions', () => {
    const mutations = Array.from(
      { length: 200_000 },
      (_, i) => ({ kind: 'check', key: `b${i}`, guard: alone }) as const,
    )
    const oneStep = new WriteBlockBuilder(1, session).transact(1, 'b', { step: 'group', mutations }).take()
    expect(() => conditionsOf(joinBlocks(0, 1, [oneStep]), 0)).toThrow('too many items')
    const builder = new WriteBlockBuilder(1, session)
    for (let i = 0; i < mutations.length; i += 25_000)
      builder.transact(1 + i, 'b', { step: 'group', mutations: mutations.slice(i, i + 25_000) })
    expect(conditionsOf(joinBlocks(0, 1, [builder.take()]), 0)?.keys.length).toBe(mutations.length)
  })

  it.each<[string, (builder: WriteBlockBuilder) => WriteBlockBuilder]>([
    ['a condition', (builder) => builder.delete(1, 'b', { ifVersion: 3 })],
    ['an idempotency id', (builder) => builder.delete(1, 'b', { idempotency: Buffer.alloc(32) })],
    [
      'a condition in a step',
      (builder) => builder.transact(1, 'b', { step: 'group', mutations: [put('b', '', alone)] }),
    ],
  ])('cannot hide %s from the read-ahead', (_, add) => {
    const block = add(new WriteBlockBuilder(1, session)).take()
    expect(checkWriteBlock(block).needsState).toBe(true)
    block[2] = 2 // One command, without the flag.
    expect(() => checkWriteBlock(block)).toThrow('undeclared')
  })
})
