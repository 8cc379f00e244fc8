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

it('keeps small values close together, whatever shared their buffers', () => {
  const memtables = new MemtableList(8 * MIB, 0)
  const keys = Array.from({ length: 200 }, (_, i) => `k${i}`)
  for (const [i, key] of keys.entries()) {
    putTiny(memtables, key, new Uint8Array(8_192).fill(i).subarray(100, 200))
  }
  const values = keys.map((key) => memtables.find(key)!.value!)
  expect(values.map((value) => [...value])).toEqual(keys.map((_, i) => [i]))
  const buffers = [...new Set(values.map(({ buffer }) => buffer))]
  expect(buffers.reduce((sum, { byteLength }) => sum + byteLength, 0)).toBeLessThanOrEqual(64 << 10)
})
