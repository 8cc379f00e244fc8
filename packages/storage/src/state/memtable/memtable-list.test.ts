import { type Descriptor, MvccWrite, SafePoint } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { MemtableList } from './memtable-list.js'

const MIB = 2 ** 20
const descriptor: Descriptor = { rangeId: 2, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas: [] }

function putTiny(memtables: MemtableList, key: string, source: Uint8Array): void {
  memtables.write(descriptor, [MvccWrite.within(key, 1, source, 0, 1)], SafePoint.ZERO)
}

it('counts the log entries that tiny values pin', () => {
  const memtables = new MemtableList(8 * MIB, 0)
  for (let i = 0; i < 12; i++) putTiny(memtables, `k${i}`, new Uint8Array(MIB))
  expect(memtables.isFull(0)).toBe(true)
})

it('counts a buffer once, however its entries alternate with others', () => {
  const memtables = new MemtableList(8 * MIB, 0)
  const frames = [new Uint8Array(MIB), new Uint8Array(MIB)]
  for (let i = 0; i < 100; i++) putTiny(memtables, `k${i}`, frames[i % 2]!.subarray(i, i + 4_096))
  expect(memtables.unflushedBytes).toBeLessThan(MIB)
})

it('keeps small values close together, whatever shared their buffers and however often it flushes', () => {
  const memtables = new MemtableList(8 * MIB, 0)
  const keys = Array.from({ length: 200 }, (_, i) => `k${i}`)
  for (const [i, key] of keys.entries()) {
    putTiny(memtables, key, new Uint8Array(8_192).fill(i).subarray(100, 200))
    memtables.freeze()
    memtables.onFlushed()
  }
  const values = keys.map((key) => memtables.get(key)!.value!)
  expect(values.map((value) => [...value])).toEqual(keys.map((_, i) => [i]))
  expect(new Set(values.map(({ buffer }) => buffer)).size).toBe(1)
})

it('drops cached values that pin too much, even if each flush adds little', () => {
  const memtables = new MemtableList(8 * MIB, 0)
  for (let i = 0; i < 30; i++) {
    putTiny(memtables, `k${i}`, new Uint8Array(MIB))
    memtables.freeze()
    memtables.onFlushed()
  }
  expect([memtables.get('k0'), memtables.get('k29')?.key]).toEqual([undefined, 'k29'])
})

it('returns no dropped key, and keeps the keys elsewhere, after more drops than it can list', () => {
  const memtables = new MemtableList(8 * MIB, 0)
  const dropped = Array.from({ length: 300 }, (_, i) => `k${1_000 + i}`)
  for (const key of [...dropped, 'z']) putTiny(memtables, key, new Uint8Array(1))
  memtables.freeze()
  memtables.onFlushed()
  for (const key of dropped) memtables.dropCached({ start: key, end: `${key}!` })
  expect([...dropped, 'z'].filter((key) => memtables.get(key) !== undefined)).toEqual(['z'])
})
