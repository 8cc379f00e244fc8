import { Buffer } from 'node:buffer'
import { ByteReader, ByteWriter, type Key, PROTOCOL_NEWEST, type Version } from '@cordillera/base'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { applyEntry } from '../apply/apply-entry.js'
import { RangeMetadata } from '../apply/range-metadata.js'
import { KEY_BYTES_MAX } from '../limits.js'
import { PlainGroup, PlainWrites } from './plain-group.js'
import {
  decodeTransactionStep,
  type Mutation,
  type TransactionStep,
  writeTransactionStep,
} from './transaction-command.js'
import { checkWriteBlock, joinBlocks, WriteBlockBuilder } from './write-block.js'

const session = { nodeId: 3, incarnation: 2 }
const transaction = { ...session, sequence: 1_000 }
const value = Buffer.from('value')
const KEYS = ['b', 'b\0', 'bb', 'c\xff', `c${'x'.repeat(200)}`]
const OUTSIDE = ['', 'a\xff', 'd', 'd\0']

const key = fc.oneof({ weight: 20, arbitrary: fc.constantFrom(...KEYS) }, fc.constantFrom(...OUTSIDE))
const mutation = fc
  .tuple(key, fc.option(fc.uint8Array({ maxLength: 3 }), { freq: 3 }))
  .map(([key, value]): Mutation => (value === null ? { kind: 'delete', key } : { kind: 'put', key, value }))
const mutations = fc.uniqueArray(mutation, { minLength: 1, maxLength: 4, selector: ({ key }) => key })

/** Adds a command. `group` makes the step of a batch. */
type Command = (block: WriteBlockBuilder, sequence: number, group: (list: Mutation[]) => TransactionStep) => void

const step =
  (given: TransactionStep): Command =>
  (block, sequence) =>
    block.transact(sequence, 'b', given)
const batch = mutations.map(
  (list): Command =>
    (block, sequence, group) =>
      block.transact(sequence, 'b', group(list)),
)
const other = fc.oneof(
  key.map(
    (key): Command =>
      (block, sequence) =>
        block.put(sequence, key, value),
  ),
  key.map(
    (key): Command =>
      (block, sequence) =>
        block.put(sequence, key, value, { ifVersion: 0 }),
  ),
  key.map(
    (key): Command =>
      (block, sequence) =>
        block.delete(sequence, key, { ifPresent: true }),
  ),
  key.map((key) => step({ step: 'group', mutations: [{ kind: 'put', key, value, guard: { notAfter: 150 } }] })),
  mutations.map((list) =>
    step({ step: 'lock', transaction, begunAfter: 1, primaryKey: list[0]!.key, mutations: list, secondaryKeys: [] }),
  ),
  fc.constant(step({ step: 'commit', transaction })),
  fc.constant(step({ step: 'record', added: [{ start: 'b', end: 'c' }], dropped: [] })),
)
/** Few sequence numbers, so that some commands are retries. */
const block = fc.array(fc.tuple(fc.oneof({ weight: 2, arbitrary: batch }, other), fc.nat(60)), {
  minLength: 1,
  maxLength: 3,
})
const entries = fc.array(fc.array(block, { minLength: 1, maxLength: 2 }), { maxLength: 4 })

const plain = (list: Mutation[]): TransactionStep => ({ step: 'group', mutations: list })
/** A ticket means nothing to a replica, but makes it decode the group. */
const decoded = (list: Mutation[]): TransactionStep => ({ step: 'group', mutations: list, ticket: 1 })

function applyAll(log: (readonly [Command, number])[][][], group: typeof plain) {
  const versions = new Map<Key, Version>()
  const view = {
    descriptor: { rangeId: 2, start: 'b', end: 'd', epoch: { version: 1, confVersion: 1 }, replicas: [] },
    metadata: new RangeMetadata(),
    versionOf: (key: Key) => versions.get(key) ?? 0,
    endOf: () => 0,
    modifiedOf: () => undefined,
    valueHeaderOf: () => undefined,
    idempotencyRecordOf: () => undefined,
  }
  let plainEntries = 0
  const effects = log.map((blocks, i) => {
    const encoded = blocks.map((commands) => {
      const builder = new WriteBlockBuilder(1, session, 64, PROTOCOL_NEWEST)
      for (const [add, sequence] of commands) add(builder, sequence, group)
      return builder.take(0, 1)
    })
    const { writes, ...rest } = applyEntry(view, joinBlocks(0, 100 * (i + 1), encoded))
    if (writes instanceof PlainWrites) plainEntries++
    // Every open scan and deleted span iterates again.
    expect([...writes][0]).toBe([...writes][0])
    const facts = Array.from(writes, ({ key, version, value }) => ({ key, version, value }))
    for (const { key, version, value } of facts) versions.set(key, value === undefined ? 0 : version)
    return { ...rest, facts, length: writes.length, metadata: Buffer.from(view.metadata.encode(PROTOCOL_NEWEST)) }
  })
  return { effects, plainEntries }
}

describe('a plain group', () => {
  it('has the effect of a decoded one, beside any other commands', async () => {
    let plainEntries = 0
    await fc.assert(
      fc.property(entries, (log) => {
        const [here, there] = [applyAll(log, plain), applyAll(log, decoded)]
        expect(here.effects).toEqual(there.effects)
        expect(there.plainEntries).toBe(0)
        plainEntries += here.plainEntries
      }),
      { numRuns: 500, seed: 1 },
    )
    expect(plainEntries).toBeGreaterThan(100)
  })

  it('is read only from bytes that the decoder accepts, and with the same result', async () => {
    const flips = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 2 })
    await fc.assert(
      fc.property(mutations, flips, fc.nat(2), (list, changes, cutBytes) => {
        const writer = new ByteWriter()
        writeTransactionStep(writer, plain(list))
        const whole = new ByteReader(writer.take()).bytes()
        const bytes = whole.subarray(0, whole.length - cutBytes)
        for (const [at, byte] of changes) bytes[at % bytes.length] = byte
        let group: PlainGroup | undefined
        try {
          group = PlainGroup.tryRead(new ByteReader(bytes))
        } catch (error) {
          expect(error).toMatchObject({ code: 'CORRUPT' })
          expect(() => decodeTransactionStep(new ByteReader(bytes))).toThrow('malformed')
        }
        if (changes.length + cutBytes === 0) expect(group).toBeDefined()
        if (group === undefined) return
        const expected = group.mutations.map((each) => [each.key, each.kind === 'put' ? each.value : undefined])
        expect(expected.map((_, i) => group.writeAt(i, 1)).map(({ key, value }) => [key, value])).toEqual(expected)
        expect(group.length).toBe(expected.length)
      }),
      { numRuns: 1_000, seed: 1 },
    )
  })

  it('is not proposed with a duplicate key, or with one that is too long', () => {
    const blockOf = (...keys: Key[]) =>
      new WriteBlockBuilder(1).transact(1, 'b', plain(keys.map((key) => ({ kind: 'put', key, value })))).take()
    expect(checkWriteBlock(blockOf(...KEYS, 'x'.repeat(KEY_BYTES_MAX)))).toMatchObject({ count: 1 })
    for (const key of KEYS) expect(() => checkWriteBlock(blockOf(...KEYS, key))).toThrow('duplicate key')
    expect(() => checkWriteBlock(blockOf('b', 'b'))).toThrow('duplicate key')
    expect(() => checkWriteBlock(blockOf('b', '\x02'.repeat(KEY_BYTES_MAX + 20)))).toThrow('too long')
  })
})
