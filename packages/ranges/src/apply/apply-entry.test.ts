import { Buffer } from 'node:buffer'
import { type Key, PROTOCOL_NEWEST, PROTOCOL_REHEARSAL, type Version } from '@cordillera/base'
import { describe, expect, it } from 'vitest'
import type { IdempotencyRecord } from '../commands/idempotency-record.js'
import { OUTCOME_EXPIRED, OUTCOME_REUSED, outcomeKind } from '../commands/outcome.js'
import { checkWriteBlock, decodeWriteBlock, joinBlocks, WriteBlockBuilder } from '../commands/write-block.js'
import type { DedupSessionId, WriteGuard } from '../commands/write-guard.js'
import type { Descriptor } from '../descriptors/descriptor.js'
import { TTL_MS_MAX } from '../limits.js'
import { applyEntry } from './apply-entry.js'
import { RangeMetadata } from './range-metadata.js'

const descriptor: Descriptor = {
  rangeId: 2,
  start: 'b',
  end: 'd',
  epoch: { version: 5, confVersion: 1 },
  replicas: [{ replicaId: 1, nodeId: 1, type: 'voter' }],
}
const HEADER_BYTES = 18
const corrupt = expect.objectContaining({ code: 'CORRUPT' })

class TestRange {
  descriptor = descriptor
  metadata = new RangeMetadata()
  readonly versions = new Map<Key, Version>()
  readonly records = new Map<string, IdempotencyRecord>()
  timestamp = 9
  tenMinutesAgo = 0

  versionOf(key: Key): Version {
    return this.versions.get(key) ?? 0
  }

  endOf(_key: Key, _at: Version): Version {
    return 0
  }

  modifiedOf(): undefined {}

  valueHeaderOf(): undefined {}

  idempotencyRecordOf(key: Key, id: string): IdempotencyRecord | undefined {
    return this.records.get(id + key)
  }

  apply(...blocks: Uint8Array[]) {
    const applied = applyEntry(
      this,
      joinBlocks(HEADER_BYTES, this.timestamp, blocks, this.tenMinutesAgo).subarray(HEADER_BYTES),
    )
    for (const { key, value, version } of applied.writes) this.versions.set(key, value === undefined ? 0 : version)
    for (const record of applied.idempotencyRecords) this.records.set(record.id + record.key, record)
    this.timestamp += 100
    return applied
  }

  /** The outcomes of the only block. */
  outcomes(block: Uint8Array): readonly number[] | string {
    const [result] = this.apply(block).results
    return result!.kind === 'applied' ? result!.outcomes : result!.kind
  }
}

function block(epochVersion: number, ...keys: string[]): Uint8Array {
  const builder = new WriteBlockBuilder(epochVersion)
  for (const key of keys) builder.put(0, key, Buffer.from(`value of ${key}`))
  return builder.take()
}

const session: DedupSessionId = { nodeId: 3, incarnation: 2 }
const value = Buffer.from('v')

function numbered(lowest: number, sequences: readonly number[], by = session): Uint8Array {
  const builder = new WriteBlockBuilder(5, by)
  for (const sequence of sequences) builder.put(sequence, 'c', value)
  return builder.take(lowest)
}

describe('a write block', () => {
  it('round-trips, and leaves its builder empty', () => {
    const builder = new WriteBlockBuilder(300, session)
    const idempotency = Buffer.alloc(32, 7)
    builder.put(2 ** 40, 'b\xff', Buffer.from('x')).delete(3, 'c', { ifPresent: true })
    builder.put(9, 'c', Buffer.alloc(0), { ifVersion: 0, idempotency })
    const bytes = builder.take(2, 301)
    const header = { epochVersion: 300, count: 3, needsState: true, session, lowestOutstanding: 2, sentAfter: 301 }
    expect(decodeWriteBlock(bytes)).toEqual({
      ...header,
      commands: [
        { kind: 'put', sequence: 2 ** 40, key: 'b\xff', value: Buffer.from('x') },
        { kind: 'delete', sequence: 3, key: 'c', guard: { ifPresent: true } },
        { kind: 'put', sequence: 9, key: 'c', value: Buffer.alloc(0), guard: { ifVersion: 0, idempotency } },
      ],
    })
    expect(checkWriteBlock(bytes)).toMatchObject(header)
    expect(decodeWriteBlock(builder.take())).toMatchObject({ epochVersion: 300, count: 0, commands: [] })
  })

  it('applies every write that it acknowledges', () => {
    const builder = new WriteBlockBuilder(5, session)
    for (let i = 1; i <= 100; i++) builder.put(i, `b${i}`, value, { ifVersion: 0 })
    const { writes, results } = new TestRange().apply(builder.take(1))
    expect(writes).toHaveLength(100)
    expect(results).toMatchObject([{ outcomes: Array.from(writes, ({ version }) => version) }])
  })

  it('copies values when they are added', () => {
    const source = Buffer.from('before')
    const bytes = new WriteBlockBuilder(1).put(1, 'k', source).take()
    source.fill(0)
    expect(decodeWriteBlock(bytes).commands[0]).toMatchObject({ value: Buffer.from('before') })
  })

  it('is read by its own protocol, whatever else is in the entry', () => {
    const newer = new WriteBlockBuilder(5, session, 64, PROTOCOL_REHEARSAL).put(1, 'c', value).take()
    const { writes } = new TestRange().apply(block(5, 'b'), newer, block(5, 'b'))
    expect(Array.from(writes, ({ key }) => key)).toEqual(['b', 'c', 'b'])
  })

  it('is rejected if it has an unknown command or the wrong length', () => {
    const bytes = block(5, 'b')
    const [unknown, flagged] = [Buffer.from(bytes), Buffer.from(bytes)]
    unknown[8] = 3
    flagged[8]! |= 32
    const broken = [unknown, flagged, bytes.subarray(0, -1), Buffer.concat([bytes, Buffer.of(0)]), Buffer.of(5)]
    for (const each of broken) {
      expect(() => decodeWriteBlock(each)).toThrow(corrupt)
      expect(() => checkWriteBlock(each)).toThrow(corrupt)
    }
  })

  it('is rejected if it claims more commands than it has bytes', () => {
    const bytes = Buffer.of(5, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f, 0, 0, 0, 0)
    expect(() => decodeWriteBlock(bytes)).toThrow(corrupt)
    expect(() => checkWriteBlock(bytes)).toThrow(corrupt)
  })
})

describe('applying an entry', () => {
  it('writes the blocks in order, each command with its version', () => {
    const deletes = new WriteBlockBuilder(5).delete(0, 'c').take()
    const { timestamp, commandCount, writes, results } = new TestRange().apply(block(5, 'b', 'c'), deletes)
    expect([timestamp, commandCount]).toEqual([9, 3])
    expect(Array.from(writes, ({ key, value: written, version }) => [key, written?.toString(), version])).toEqual([
      ['b', 'value of b', 9],
      ['c', 'value of c', 10],
      ['c', undefined, 11],
    ])
    expect(results).toEqual([
      { kind: 'applied', outcomes: [9, 10] },
      { kind: 'applied', outcomes: [11] },
    ])
  })

  it('rejects only the blocks of other epochs, without shifting versions', () => {
    const { writes, results } = new TestRange().apply(block(4, 'b'), block(5, 'c'), block(6, 'b'))
    expect(writes).toMatchObject([{ key: 'c', version: 10 }])
    expect(results.map(({ kind }) => kind)).toEqual(['epoch-mismatch', 'applied', 'epoch-mismatch'])
  })

  it('rejects a whole block if one key is outside the span', () => {
    for (const outside of ['a\xff', 'd', 'd\x00']) {
      const { writes, results } = new TestRange().apply(block(5, 'b'), block(5, 'b', outside, 'c'), block(5, 'c\xff'))
      expect(Array.from(writes, ({ key }) => key)).toEqual(['b', 'c\xff'])
      expect(results.map(({ kind }) => kind)).toEqual(['applied', 'epoch-mismatch', 'applied'])
    }
  })

  it('ignores confVersion', () => {
    const range = new TestRange()
    range.descriptor = { ...descriptor, epoch: { version: 5, confVersion: 99 } }
    expect(range.apply(block(5, 'b')).results[0]!.kind).toBe('applied')
  })

  it('answers an empty block and an entry without blocks', () => {
    const range = new TestRange()
    expect(range.apply(block(5))).toMatchObject({ writes: [], results: [{ kind: 'applied', outcomes: [] }] })
    expect(range.apply()).toMatchObject({ writes: [], results: [] })
  })

  it('throws on a malformed payload', () => {
    const payload = joinBlocks(0, 1, [block(5, 'b')])
    const surplus = joinBlocks(0, 1, [Buffer.concat([block(5, 'b'), Buffer.of(1)])])
    const untimed = joinBlocks(0, 0, [])
    for (const broken of [payload.subarray(0, -1), Buffer.concat([payload, Buffer.of(1)]), surplus, untimed]) {
      expect(() => applyEntry(new TestRange(), broken)).toThrow(corrupt)
    }
  })
})

describe('a condition', () => {
  const put = (key: string, guard: object): Uint8Array => new WriteBlockBuilder(5).put(0, key, value, guard).take()

  it('ifVersion allows the write or reports the newest version', () => {
    const range = new TestRange()
    expect(range.outcomes(put('c', { ifVersion: 0 }))).toEqual([9])
    expect(range.outcomes(put('c', { ifVersion: 0 }))).toEqual([-9])
    expect(range.outcomes(put('c', { ifVersion: 8 }))).toEqual([-9])
    expect(range.outcomes(put('c', { ifVersion: 9 }))).toEqual([309])
    expect(range.outcomes(put('b', { ifVersion: 9 }))).toEqual([0])
    expect([309, -9, 0].map(outcomeKind)).toEqual(['written', 'mismatch', 'mismatch'])
  })

  it('ifPresent requires that the key exists', () => {
    const range = new TestRange()
    expect(range.outcomes(put('c', { ifPresent: true }))).toEqual([0])
    range.apply(block(5, 'c'))
    expect(range.outcomes(put('c', { ifPresent: true }))).toEqual([209])
  })

  it('sees earlier commands of the same entry, but not rejected blocks', () => {
    const range = new TestRange()
    range.apply(block(5, 'b'))
    const builder = new WriteBlockBuilder(5)
    builder.put(0, 'c', value, { ifVersion: 0 })
    builder.put(0, 'c', value, { ifVersion: 0 })
    builder.put(0, 'c', value, { ifVersion: 110 })
    builder.delete(0, 'c')
    builder.put(0, 'c', value, { ifPresent: true })
    builder.delete(0, 'b', { ifVersion: 9 })
    builder.put(0, 'b', value, { ifVersion: 0 })
    expect(range.apply(block(4, 'c'), builder.take()).results[1]).toEqual({
      kind: 'applied',
      outcomes: [110, -110, 112, 113, 0, 115, 116],
    })
  })
})

describe('a retried operation', () => {
  it('gets its original outcome and writes nothing', () => {
    const range = new TestRange()
    expect(range.outcomes(numbered(1, [1, 2]))).toEqual([9, 10])
    const again = range.apply(numbered(1, [3, 2, 1]))
    expect(again.results).toEqual([{ kind: 'applied', outcomes: [109, 10, 9] }])
    expect(again.writes).toHaveLength(1)
  })

  it('is recognized within one block', () => {
    expect(new TestRange().outcomes(numbered(1, [5, 5]))).toEqual([9, 9])
  })

  it('gets its original mismatch even if the condition now holds', () => {
    const range = new TestRange()
    const guarded = (): Uint8Array => new WriteBlockBuilder(5, session).put(1, 'c', value, { ifPresent: true }).take(1)
    expect(range.outcomes(guarded())).toEqual([0])
    range.apply(block(5, 'c'))
    expect(range.outcomes(guarded())).toEqual([0])
  })

  it('is refused once the session has reported it as answered', () => {
    const range = new TestRange()
    range.apply(numbered(1, [1, 2, 3]))
    expect(range.outcomes(numbered(3, [4]))).toEqual([109])
    expect(range.outcomes(numbered(1, [1, 2, 3]))).toEqual([OUTCOME_EXPIRED, OUTCOME_EXPIRED, 11])
  })

  it('is refused below the lowest outstanding number even if it never ran', () => {
    const range = new TestRange()
    range.apply(numbered(10, [10]))
    expect(range.outcomes(numbered(1, [7]))).toEqual([OUTCOME_EXPIRED])
  })

  it('is refused after a later incarnation has replaced its session', () => {
    const range = new TestRange()
    const later = { nodeId: 3, incarnation: 3 }
    expect(range.outcomes(numbered(1, [1]))).toEqual([9])
    expect(range.outcomes(numbered(1, [1], later))).toEqual([109])
    expect(range.outcomes(numbered(1, [1, 2]))).toEqual([OUTCOME_EXPIRED, OUTCOME_EXPIRED])
    expect(range.outcomes(numbered(1, [1], { nodeId: 4, incarnation: 1 }))).toEqual([309])
  })

  it('runs if its first block was rejected', () => {
    const range = new TestRange()
    const stale = new WriteBlockBuilder(4, session).put(1, 'c', value).take(1)
    expect(range.outcomes(stale)).toBe('epoch-mismatch')
    expect(range.outcomes(numbered(1, [1]))).toEqual([109])
  })
})

describe('an idempotency id', () => {
  const put = (id: number, fingerprint = 0, key = 'c'): Uint8Array => {
    const idempotency = Buffer.alloc(32)
    idempotency.writeUInt32LE(id)
    idempotency.writeUInt32LE(fingerprint, 16)
    return new WriteBlockBuilder(5).put(0, key, value, { idempotency }).take()
  }

  it('returns the first outcome, or REUSED for a different request', () => {
    const range = new TestRange()
    expect(range.outcomes(put(1))).toEqual([9])
    expect(range.outcomes(put(1))).toEqual([9])
    expect(range.outcomes(put(1, 1))).toEqual([OUTCOME_REUSED])
    expect(range.outcomes(put(2))).toEqual([309])
  })

  it('is remembered until an entry says that it has expired', () => {
    const range = new TestRange()
    range.apply(put(1))
    range.tenMinutesAgo = 8
    expect(range.outcomes(put(1))).toEqual([9])
    range.tenMinutesAgo = 9
    expect(range.outcomes(put(1))).toEqual([209])
    // A leader that has just started knows no old timestamp.
    range.tenMinutesAgo = 0
    expect(range.outcomes(put(1))).toEqual([209])
  })

  it('identifies one operation of one key, and later commands of an entry see its outcome', () => {
    const range = new TestRange()
    const { writes, results } = range.apply(put(1), put(1), put(1, 0, 'b'))
    expect(Array.from(writes, ({ key, version }) => [key, version])).toEqual([
      ['c', 9],
      ['b', 11],
    ])
    expect(results).toEqual([[9], [9], [11]].map((outcomes) => ({ kind: 'applied', outcomes })))
  })

  it('is remembered however many others there are', () => {
    const range = new TestRange()
    for (let id = 0; id < 20_000; id++) range.apply(put(id))
    expect([range.outcomes(put(0)), range.records.size]).toEqual([[9], 20_000])
  })
})

describe('a range that is frozen for a merge', () => {
  it('rejects writes and leaves its dedup table unchanged', () => {
    const range = new TestRange()
    range.apply(block(5, 'b'))
    const before = range.metadata.encode(PROTOCOL_NEWEST)
    range.descriptor = { ...descriptor, merge: { kind: 'frozen', leftId: 1, attempt: 1 } }
    expect(range.outcomes(block(5, 'b'))).toBe('epoch-mismatch')
    expect(range.metadata.encode(PROTOCOL_NEWEST)).toEqual(before)
  })
})

describe('a value with a time to live', () => {
  const guarded = (guard: WriteGuard): Uint8Array => new WriteBlockBuilder(5).put(0, 'c', value, guard).take()

  class ExpiringRange extends TestRange {
    readonly ends = new Map<Key, Version>()

    override versionOf(key: Key, at?: Version): Version {
      return (this.ends.get(key) ?? Number.POSITIVE_INFINITY) <= at! ? 0 : super.versionOf(key)
    }

    override endOf(key: Key, at: Version): Version {
      const end = this.ends.get(key) ?? 0
      return end <= at ? end : 0
    }
  }

  it('expires at its version plus its time to live', () => {
    const { writes } = new TestRange().apply(guarded({ ttlMs: 3 }), block(5, 'b'))
    expect(Array.from(writes, ({ version, expiresAt }) => [version, expiresAt])).toEqual([
      [9, 3_009],
      [10, undefined],
    ])
    expect(Array.from(writes, (write) => [write.versionAt(3_008), write.versionAt(3_009)])).toEqual([
      [9, 0],
      [10, 10],
    ])
  })

  it('is absent for conditions in entries at or after its expiry', () => {
    const range = new ExpiringRange()
    range.versions.set('c', 5)
    range.ends.set('c', 109)
    expect(range.outcomes(guarded({ ifVersion: 0 }))).toEqual([-5])
    expect(range.outcomes(guarded({ ifVersion: 5 }))).not.toEqual([109])
    expect(range.outcomes(guarded({ ifPresent: true }))).not.toEqual([209])
    expect(range.outcomes(guarded({ ifVersion: 0 }))).toEqual([309])
  })

  it('conflicts with a transaction that read it before it expired', () => {
    const range = new ExpiringRange()
    range.versions.set('c', 5)
    range.ends.set('c', 7)
    expect(range.outcomes(guarded({ notAfter: 6 }))).toEqual([-7])
    expect(range.outcomes(guarded({ notAfter: 7 }))).toEqual([109])
  })

  it('counts as deleted at its expiry, even if it is collected or resolved later', () => {
    const range = new ExpiringRange()
    const collect = new WriteBlockBuilder(5).delete(0, 'c', { ifVersion: 0 }).take()
    range.versions.set('c', 5)
    range.ends.set('c', 7)
    expect(range.outcomes(collect)).toEqual([9])
    range.ends.clear()
    expect(range.outcomes(guarded({ notAfter: 6 }))).toEqual([-7])
    expect(range.outcomes(guarded({ notAfter: 7 }))).toEqual([209])

    const late = new ExpiringRange()
    const transaction = { nodeId: 3, incarnation: 1, sequence: 4 }
    const mutations = [{ kind: 'put', key: 'b', value, guard: { ttlMs: 1 } }] as const
    const lock = { step: 'lock', begunAfter: 0, transaction, primaryKey: 'c', mutations, secondaryKeys: [] } as const
    late.apply(new WriteBlockBuilder(5).transact(0, 'b', lock).take())
    for (let i = 0; i < 20; i++) late.apply(guarded({}))
    // Committed at 20, expired at 1,020, and resolved at 2,109 by the same entry.
    const resolve = { step: 'resolve', transaction, version: 20, keys: ['b'] } as const
    const asked = new WriteBlockBuilder(5).transact(0, 'b', resolve).put(0, 'b', value, { notAfter: 1_019 }).take()
    expect(late.outcomes(asked)).toEqual([2_109, -1_020])
  })

  it('is collected by a conditional delete that spares newer values', () => {
    const range = new ExpiringRange()
    range.versions.set('c', 5)
    range.ends.set('c', 9)
    const collect = new WriteBlockBuilder(5).delete(0, 'c', { ifVersion: 0 }).take()
    const { writes } = range.apply(collect)
    expect(Array.from(writes, ({ key, isDeletion }) => [key, isDeletion])).toEqual([['c', true]])
    range.ends.clear()
    range.apply(block(5, 'c'))
    expect(range.apply(collect).writes).toEqual([])
  })

  it('is rejected on a delete, or if the time to live is out of range', () => {
    const late = new WriteBlockBuilder(5).delete(0, 'c', { ttlMs: 3 }).take()
    for (const each of [late, guarded({ ttlMs: 0 }), guarded({ ttlMs: TTL_MS_MAX + 1 })]) {
      expect(() => checkWriteBlock(each)).toThrow(corrupt)
      expect(() => decodeWriteBlock(each)).toThrow(corrupt)
    }
  })
})
