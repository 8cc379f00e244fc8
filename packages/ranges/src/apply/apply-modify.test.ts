import { Buffer } from 'node:buffer'
import type { Key } from '@cordillera/base'
import { describe, expect, it } from 'vitest'
import type { IdempotencyRecord } from '../commands/idempotency-record.js'
import { counterOf, outcomeKind } from '../commands/outcome.js'
import type { TransactionStep } from '../commands/transaction-command.js'
import { checkWriteBlock, conditionsOf, holdsPut, joinBlocks, WriteBlockBuilder } from '../commands/write-block.js'
import type { WriteGuard } from '../commands/write-guard.js'
import { decodeEtcdValue, encodeEtcdValue, tryValueHeader } from '../data/add-on-keyspaces.js'
import { isExpired } from '../data/expiry.js'
import { decodeStoredValue, encodeStoredValue, type VersionedValue } from '../data/stored-value.js'
import { applyEntry } from './apply-entry.js'
import { UNREADABLE } from './apply-transaction.js'
import { RangeMetadata } from './range-metadata.js'

type Command = (block: WriteBlockBuilder, sequence: number) => unknown

const session = { nodeId: 3, incarnation: 1 }
const transaction = { ...session, sequence: 900 }
const step =
  (one: TransactionStep, guard?: WriteGuard): Command =>
  (block, sequence) =>
    block.transact(one.step === 'lock' ? transaction.sequence : sequence, 'k', one, guard)
const add = (by: number, ttlMs?: number, guard?: WriteGuard) => step({ step: 'add', by, ttlMs }, guard)
const touch = (ttlMs: number, guard?: WriteGuard) => step({ step: 'touch', ttlMs }, guard)
const put =
  (text: string, guard?: WriteGuard): Command =>
  (block, sequence) =>
    block.put(sequence, 'k', Buffer.from(text), guard)
const del: Command = (block, sequence) => block.delete(sequence, 'k')
const mutations = [{ kind: 'put', key: 'k', value: Buffer.from('7') }] as const
const lock = step({ step: 'lock', transaction, begunAfter: 0, primaryKey: 'k', mutations, secondaryKeys: [] })

function blockOf(commands: readonly Command[], first = 1): Uint8Array {
  const block = new WriteBlockBuilder(1, session)
  for (const [i, command] of commands.entries()) command(block, first + i)
  return block.take(0)
}

class TestRange {
  readonly descriptor = { rangeId: 2, start: 'a', end: 'z', epoch: { version: 1, confVersion: 1 }, replicas: [] }
  readonly metadata = new RangeMetadata()
  readonly records = new Map<string, IdempotencyRecord>()
  stored: VersionedValue | undefined
  changes: readonly string[] = []
  #sequence = 1

  versionOf = (_: Key, at: number) =>
    this.stored === undefined || isExpired(this.stored, at) ? 0 : this.stored.version
  endOf = () => 0
  valueHeaderOf = () => this.stored && tryValueHeader(this.stored.value, this.stored.version)
  modifiedOf = () => this.stored
  idempotencyRecordOf = (key: Key, id: string) => this.records.get(id + key)

  /**
   * Applies one entry at `timestamp`. Returns sums for adds, versions, and the names of failures.
   */
  apply(timestamp: number, ...commands: Command[]): (number | string)[] {
    this.#sequence += commands.length
    return this.applyBlock(timestamp, blockOf(commands, this.#sequence - commands.length))
  }

  applyBlock(timestamp: number, block: Uint8Array): (number | string)[] {
    checkWriteBlock(block)
    const { writes, results, idempotencyRecords, changes } = applyEntry(this, joinBlocks(0, timestamp, [block]))
    for (const { version, value, expiresAt } of writes)
      this.stored = value && decodeStoredValue(encodeStoredValue(version, value, expiresAt))
    for (const record of idempotencyRecords) this.records.set(record.id + record.key, record)
    this.changes = changes?.map(({ type }) => type) ?? []
    const outcomes = results[0]!.kind === 'applied' ? results[0]!.outcomes : []
    return outcomes.map((one) => (one <= 0 ? outcomeKind(one) : one > 2 ** 40 ? counterOf(one) : one))
  }
}

describe('add', () => {
  it('counts every increment of an entry, after the puts and deletes of that entry', () => {
    const range = new TestRange()
    expect(range.apply(100, add(1), add(2), add(-10))).toEqual([1, 3, -7])
    expect(range.apply(200, add(1), put('40'), add(2), del, add(5))).toEqual([-6, 201, 42, 203, 5])
    expect(range.stored).toEqual({ version: 204, value: Buffer.from('5') })
  })

  it('sets an expiry only when it creates the counter', () => {
    const range = new TestRange()
    range.apply(100, add(1, 5), add(1, 50), add(1))
    expect(range.stored?.expiresAt).toBe(5_100)
    range.apply(200, put('1'), add(1, 5))
    expect(range.stored?.expiresAt).toBeUndefined()
  })

  it('starts at 0 if the counter ends between two commands of one entry', () => {
    const range = new TestRange()
    range.apply(90, put('10', { expiresAt: 102 }))
    expect(range.apply(100, add(1), add(1), add(1, 1), add(1))).toEqual([11, 12, 1, 2])
    expect(range.stored?.expiresAt).toBe(1_102)
  })

  it.each(['', 'x', '1.5', '01', '-0', '+1', ' 1', '1\n', '1e3', `${2 ** 52}`, '1'.repeat(5_000)])(
    'refuses a value that is not a counter (%#)',
    (text) => expect(new TestRange().apply(100, put(text), add(-1))).toEqual([100, 'not-an-integer']),
  )

  it('refuses a sum that is out of bounds', () => {
    const range = new TestRange()
    expect(range.apply(100, add(2 ** 52 - 1), add(1))).toEqual([2 ** 52 - 1, 'not-an-integer'])
    expect(range.apply(200, put(`${1 - 2 ** 52}`), add(-1))).toEqual([200, 'not-an-integer'])
  })

  it('gives a retry, and a request with the same idempotency id, the first sum', () => {
    const range = new TestRange()
    const block = blockOf([add(5)], 500)
    expect([range.applyBlock(100, block), range.applyBlock(200, block)]).toEqual([[5], [5]])
    const once = add(1, undefined, { idempotency: Buffer.alloc(32, 1) })
    expect([range.apply(300, once, add(1)), range.apply(400, once)]).toEqual([[6, 7], [6]])
  })

  it('waits for an intent, and fails on a damaged value', () => {
    const range = new TestRange()
    range.stored = { version: UNREADABLE, value: Buffer.from('1') }
    expect(range.apply(100, add(1), touch(1))).toEqual(['unreadable', 'unreadable'])
    expect(range.apply(200, lock, add(1), touch(1))).toEqual([200, 'locked', 'locked'])
    expect(range.apply(300, step({ step: 'commit', transaction }), add(1))).toEqual([300, 8])
  })

  it('is read once per entry, and needs disk space, unlike touch', () => {
    const entry = joinBlocks(0, 100, [blockOf([add(1), add(1), touch(1)])])
    expect(conditionsOf(entry, 0)).toMatchObject({ keys: ['k'], modified: new Map([['k', 4_096]]) })
    expect([holdsPut(blockOf([add(1)])), holdsPut(blockOf([touch(1)]))]).toEqual([true, false])
  })

  it.each([add(2 ** 52), add(1, 2 ** 50), touch(0)])('is corrupt if its fields are out of bounds (%#)', (command) => {
    expect(() => checkWriteBlock(blockOf([command]))).toThrow(expect.objectContaining({ code: 'CORRUPT' }))
  })
})

describe('a client that reuses the sequence number of an add', () => {
  /** The sum whose outcome looks like the version 300. */
  const forged = add(300 - 2 ** 52)

  it('cannot write past an intent, which would make the versions of the key go back', () => {
    const range = new TestRange()
    range.applyBlock(100, blockOf([forged], 500))
    range.apply(200, lock)
    const outcomes = range.applyBlock(300, blockOf([put('x')], 500))
    expect([range.stored?.version, outcomes]).toEqual([100, ['reused']])
  })

  it('cannot pass a future version to the node that ends its transaction', () => {
    const range = new TestRange()
    range.applyBlock(100, blockOf([forged], transaction.sequence))
    expect(range.apply(200, step({ step: 'abort', transaction, begunAfter: 0 }))).toEqual(['aborted'])
  })
})

describe('touch', () => {
  it('writes the same value with a new version and expiry, and is recorded as a renewal', () => {
    const range = new TestRange()
    range.apply(50, step({ step: 'record', added: [{ start: 'a', end: 'z' }], dropped: [] }))
    expect(range.apply(100, put('v'), touch(2, { ifVersion: 100 }))).toEqual([100, 101])
    expect(range.stored).toEqual({ version: 101, value: Buffer.from('v'), expiresAt: 2_101 })
    expect(range.changes).toEqual(['put', 'renew'])
    expect(range.apply(200, touch(2, { ifVersion: 100 }))).toEqual(['mismatch'])
  })

  it('never revives an entry that has ended', () => {
    const range = new TestRange()
    range.apply(100, put('v', { ttlMs: 1 }))
    expect(range.apply(1_100, touch(5, { ifVersion: 100 }), touch(5))).toEqual(['mismatch', 'mismatch'])
  })

  it('refuses a value above 4 KiB', () => {
    const outcomes = new TestRange().apply(100, put('v'.repeat(4_096)), touch(1), put('v'.repeat(4_097)), touch(1))
    expect(outcomes).toEqual([100, 101, 102, 'too-large'])
  })
})

describe('a fence', () => {
  const guard = { before: 101 }

  it.each([
    ['put', put('1', guard)],
    ['delete', ((block, sequence) => block.delete(sequence, 'k', guard)) as Command],
    ['group', step({ step: 'group', mutations }, guard)],
    ['add', add(1, undefined, guard)],
    ['touch', touch(1, guard)],
  ])('refuses a %s unless its own version is below it', (_, command) => {
    const range = new TestRange()
    range.apply(50, put('0'))
    const [first, second] = range.apply(100, command, command)
    expect([typeof first, second]).toEqual(['number', 'too-late'])
    expect(range.stored?.version ?? 100).toBe(100)
  })

  it.each(['stage', 'commit'] as const)('refuses a late %s, unless the version is already fixed', (name) => {
    const fenced = step({ step: name, transaction }, guard)
    const late = new TestRange()
    expect(late.apply(100, lock, fenced)).toEqual([100, 'too-late'])
    expect(late.stored).toBeUndefined()
    const timely = new TestRange()
    expect(timely.apply(99, lock, fenced, fenced, step({ step: 'commit', transaction }, guard))).toEqual([
      99, 100, 100, 100,
    ])
  })

  it('leaves the idempotency id of a refused write free for a retry', () => {
    const range = new TestRange()
    const idempotency = Buffer.alloc(32, 1)
    const outcomes = [101, 300, 101].map((before, i) => range.apply(200 + i, put('v', { before, idempotency })))
    expect(outcomes).toEqual([['too-late'], [201], [201]])
  })
})

describe('a put that inherits an etcd header', () => {
  const inherits = { inherits: true } as const
  const fresh = (lease: bigint) =>
    encodeEtcdValue({ createRevision: 0, writeCount: 1, lease, value: Buffer.alloc(4_200) })
  const batch = (lease: bigint) => [{ kind: 'put', key: 'k', value: fresh(lease), guard: inherits }] as const
  const alone =
    (lease = 0n, guard: WriteGuard = inherits): Command =>
    (block, sequence) =>
      block.put(sequence, 'k', fresh(lease), guard)
  const group = (lease = 0n) => step({ step: 'group', mutations: batch(lease) })
  const intent = (lease = 0n) =>
    step({ step: 'lock', transaction, begunAfter: 0, primaryKey: 'k', mutations: batch(lease), secondaryKeys: [] })
  const headerOf = ({ stored }: TestRange) => decodeEtcdValue(stored!.value, stored!.version)

  it('counts the writes since the key was created, within an entry and across entries', () => {
    const range = new TestRange()
    expect(range.apply(100, alone(), alone())).toEqual([100, 101])
    expect(range.apply(200, group(), alone(), group())).toEqual([200, 201, 202])
    expect(headerOf(range)).toMatchObject({ createRevision: 100, writeCount: 5 })
    range.apply(300, del, alone(), alone(0n, { ifVersion: 7, ...inherits }), alone(0n, { ifVersion: 301, ...inherits }))
    expect(headerOf(range)).toMatchObject({ createRevision: 301, writeCount: 2 })
  })

  it('counts a retry once', () => {
    const range = new TestRange()
    const block = blockOf([alone(), alone(), group()])
    for (const timestamp of [100, 200]) expect(range.applyBlock(timestamp, block)).toEqual([100, 101, 102])
    expect(headerOf(range).writeCount).toBe(3)
  })

  it('leaves an exclusive intent with the final value', () => {
    const range = new TestRange()
    expect(range.apply(100, alone(), intent(), alone())).toEqual([100, 101, 'locked'])
    expect(range.metadata.transactions.intentsOf('k')).toMatchObject([{ isClosed: true }])
    range.apply(200, step({ step: 'commit', transaction }), alone())
    expect(headerOf(range)).toMatchObject({ createRevision: 100, writeCount: 3 })
  })

  describe.each([{ form: alone }, { form: group }, { form: intent }])('as $form.name', ({ form }) => {
    it.each([
      [undefined, 5n, 'mismatch'],
      [0n, 5n, 'mismatch'],
      [5n, 0n, 'mismatch'],
      [-5n, -5n, 200],
    ])('from lease %s to %s gives %s', (old, lease, outcome) => {
      const range = new TestRange()
      if (old !== undefined) range.apply(100, alone(old, {}))
      expect(range.apply(200, form(lease))).toEqual([outcome])
    })

    it('declares its key, and does not change the log entry', () => {
      const range = new TestRange()
      range.apply(100, alone())
      const entry = joinBlocks(0, 200, [blockOf([form()], 9)])
      const before = Buffer.from(entry)
      expect(conditionsOf(entry, 0)?.keys).toEqual(['k'])
      applyEntry(range, entry)
      expect(before.equals(entry)).toBe(true)
    })
  })

  it('refuses forged commands', () => {
    expect(new TestRange().apply(100, alone(), put('short', inherits))).toEqual([100, 'mismatch'])
    for (const command of [add(1, undefined, inherits), alone(0n, { ttlMs: 1, ...inherits })])
      expect(() => checkWriteBlock(blockOf([command]))).toThrow(/inherit/)
  })
})
