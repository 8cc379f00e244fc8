import { ETCD_META_SPAN, ETCD_SPAN, encodeEtcdValue, KEY_BYTES_MAX, spanContains } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import {
  attachedRow,
  attachedRows,
  clientKey,
  keyOfAttachedRow,
  LEASE_ROWS,
  leaseOfRow,
  leaseRow,
  RENEWED_ROWS,
  renewedRow,
  spanOf,
  storedKey,
  toKeyValue,
} from './rows.js'
import { bytes, keys, text } from './testing/requests.js'

const KEYS = ['\0', 'a', 'a\0', 'ab', 'b', '\xff\xff']
const LEASE_IDS = [1n, 0x10n, 2n ** 63n - 1n, -1n, -(2n ** 63n)]

test('stored keys keep their bytes and their order', () => {
  const stored = KEYS.map((key) => storedKey(bytes(key)))
  expect(stored.toSorted()).toEqual(stored)
  expect(stored.every((key) => spanContains(ETCD_SPAN, key))).toBe(true)
  expect(stored.map((key) => text(clientKey(key)))).toEqual(KEYS)
})

test.each([
  ['one key', 'a', ['a']],
  ['a prefix', 'a..b', ['a', 'a\0', 'ab']],
  ['a range without an end', 'ab..', ['ab', 'b', '\xff\xff']],
  ['all keys', '\0..', KEYS],
  ['an end of two zero bytes', '\0..\0\0', ['\0']],
  ['equal bounds', 'a..a', []],
  ['reversed bounds', 'b..a', []],
])('the span of %s', (_, range, expected) => {
  const span = spanOf(keys(range))
  expect(KEYS.filter((key) => spanContains(span, storedKey(bytes(key))))).toEqual(expected)
  expect(span.start <= span.end && span.end <= ETCD_SPAN.end).toBe(true)
})

test('a bound that is longer than any key is shortened, and selects the same keys', () => {
  const longest = storedKey(bytes('k'.repeat(KEY_BYTES_MAX)))
  const bound = 'k'.repeat(10 * KEY_BYTES_MAX)
  const [before, after] = [spanOf(keys(`a..${bound}`)), spanOf(keys(`${bound}..`))]
  expect([spanContains(before, longest), spanContains(after, longest)]).toEqual([true, false])
  expect(after.start.length).toBeLessThan(2 * KEY_BYTES_MAX)
})

test('a new entry was created at its own version', () => {
  const entryOf = (createRevision: number) => {
    const value = encodeEtcdValue({ createRevision, writeCount: 3, lease: -5n, value: bytes('v') })
    return toKeyValue(storedKey(bytes('k')), { version: 90, value })
  }
  expect(entryOf(0)).toMatchObject({ createRevision: 90, modRevision: 90, version: 3, lease: -5n })
  expect(entryOf(40)).toMatchObject({ createRevision: 40, modRevision: 90 })
})

test.each(LEASE_IDS)('the rows of lease %s name it, and belong to no other lease', (id) => {
  expect([leaseOfRow(leaseRow(id)), leaseOfRow(renewedRow(id))]).toEqual([id, id])
  expect(spanContains(LEASE_ROWS, leaseRow(id)) && spanContains(RENEWED_ROWS, renewedRow(id))).toBe(true)
  for (const key of KEYS.map((key) => storedKey(bytes(key)))) {
    const row = attachedRow(id, key)
    expect(keyOfAttachedRow(row)).toBe(key)
    expect(spanContains(ETCD_META_SPAN, row)).toBe(true)
    expect(LEASE_IDS.filter((other) => spanContains(attachedRows(other), row))).toEqual([id])
  }
})
