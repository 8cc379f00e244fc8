import { InvariantViolation } from '@cordillera/base'
import { describe, expect, it } from 'vitest'
import { spanContains } from '../descriptors/descriptor.js'
import { initialSpans, keyAtFraction } from './initial-spans.js'
import { isKeyspaceName, keyspacePrefix, keyspaceSpan, SYSTEM_SPAN, splitKeyspace, systemKey } from './keyspace.js'

describe('keyspaces', () => {
  it('have names of 1 to 64 safe characters', () => {
    for (const name of ['a', 'default', 'Orders-2.eu_west', '0', 'x'.repeat(64)])
      expect(isKeyspaceName(name)).toBe(true)
    for (const name of ['', '-a', '.a', '_a', 'a/b', 'a\x00', 'a\n', 'é', 'x'.repeat(65)]) {
      expect(isKeyspaceName(name)).toBe(false)
    }
    expect(() => keyspacePrefix('a/b')).toThrow(InvariantViolation)
  })

  it('add a prefix that splitKeyspace removes', () => {
    const key = `${keyspacePrefix('orders')}\x00a\x00`
    expect(key).toBe('orders\x00\x00a\x00')
    expect(splitKeyspace(key)).toEqual({ keyspace: 'orders', hashed: false, key: '\x00a\x00' })
    expect(splitKeyspace(keyspacePrefix('orders'))).toEqual({ keyspace: 'orders', hashed: false, key: '' })
  })

  it('exclude system keys and the boundaries between keyspaces', () => {
    for (const key of ['', '\x00', '\x00node\x001', '\x01', 'orders', 'a/b\x00c'])
      expect(splitKeyspace(key)).toBeUndefined()
  })

  it('are disjoint even if one name is a prefix of another', () => {
    const short = keyspaceSpan('a')
    expect(spanContains(short, 'a\x00\xff\xff')).toBe(true)
    expect(spanContains(short, 'a-\x00x')).toBe(false)
    expect(spanContains(short, 'a.\x00')).toBe(false)
  })
})

describe('hashed keyspaces', () => {
  it('follow the plain keyspace of the same name without overlapping it', () => {
    expect(keyspacePrefix('orders', true)).toBe('orders\x01')
    const [plain, hashed] = [keyspaceSpan('orders'), keyspaceSpan('orders', true)]
    expect(hashed).toEqual({ start: plain.end, end: 'orders\x02' })
    for (const key of ['orders\x00', 'orders\x00\x01', 'orders\x00\xff']) expect(spanContains(hashed, key)).toBe(false)
    for (const key of ['orders-2\x01a', 'orders2\x00a']) expect(spanContains(hashed, key)).toBe(false)
  })

  it('can be recognized from any of their keys', () => {
    const split = (key: string) => splitKeyspace(key)
    expect(split('orders\x01fa\x00b')).toEqual({ keyspace: 'orders', hashed: true, key: 'fa\x00b' })
    expect(split('orders\x00fa\x01b')).toEqual({ keyspace: 'orders', hashed: false, key: 'fa\x01b' })
    expect(split('orders\x01')).toEqual({ keyspace: 'orders', hashed: true, key: '' })
    for (const key of ['\x01', '\x01a', 'a/b\x01c']) expect(split(key)).toBeUndefined()
  })
})

describe('system keys', () => {
  it('lie in the system span and sort by number', () => {
    const keys = [2, 10, 9, 2 ** 53 - 1, 0].map((id) => systemKey('node', id)).sort()
    expect(keys).toEqual([0, 2, 9, 10, 2 ** 53 - 1].map((id) => systemKey('node', id)))
    for (const key of keys) expect(spanContains(SYSTEM_SPAN, key)).toBe(true)
  })

  it('reject ambiguous parts', () => {
    expect(() => systemKey('a\x00b')).toThrow(InvariantViolation)
    expect(() => systemKey('Ā')).toThrow(InvariantViolation)
    expect(() => systemKey(-1)).toThrow(InvariantViolation)
    expect(() => systemKey()).toThrow(InvariantViolation)
  })
})

describe('initial spans', () => {
  it('cover all keys after the system span exactly once', () => {
    for (const count of [1, 2, 3, 7, 16, 17, 100, 1000, 4096, 65_536]) {
      const spans = initialSpans(count)
      expect(spans).toHaveLength(count)
      expect(spans[0]!.start).toBe('\x01')
      expect(spans[count - 1]!.end).toBeNull()
      for (let i = 1; i < count; i++) {
        expect(spans[i]!.start).toBe(spans[i - 1]!.end)
        expect(spans[i]!.start > spans[i - 1]!.start).toBe(true)
      }
    }
  })

  it('are cut at digits and letters', () => {
    const starts = initialSpans(8).map(({ start }) => start)
    expect(starts).toEqual(['\x01', ...Array.from('48cglqv', (char) => `default\x00${char}`)])
  })

  it('each contain the keys at their fractions', () => {
    for (const count of [3, 10, 16, 1000]) {
      const spans = initialSpans(count)
      const indexAt = (fraction: number) => {
        const key = `default\x00${keyAtFraction(fraction)}`
        return spans.findLastIndex(({ start }) => start <= key)
      }
      for (let i = 0; i < count; i++) expect([indexAt(i / count), indexAt((i + 0.9) / count)]).toEqual([i, i])
    }
  })

  it('reject an invalid count', () => {
    for (const count of [0, -1, 1.5, 65_537, Number.NaN]) expect(() => initialSpans(count)).toThrow(InvariantViolation)
  })
})
