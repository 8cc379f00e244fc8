import { MemoryBudget, NO_BYTES } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { ETCD_SPAN, encodeEtcdValue } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { etcdBudgetOf } from '../call.js'
import type { EtcdBackend } from '../etcd-backend.js'
import type { WatchResponse } from '../messages.js'
import type { RevisionRetention } from '../revision-retention.js'
import { eventsOf, firstMessageWithPrevious } from './events.js'
import { WATCHES_MAX, WatchStream } from './watch-stream.js'
import { SharedWatchState } from './watcher.js'

test('a stream and a node refuse watches beyond their limits', async () => {
  const watch = () => ({ next: () => new Promise(() => {}), close() {} })
  const retention = { begin() {}, bounds: () => ({ first: 1, compacted: 0, now: 2 }) }
  const budget = new MemoryBudget(new ManualClock(), 512 << 20)
  const shared = new SharedWatchState(
    { clock: new ManualClock(), router: { watch } } as unknown as EtcdBackend,
    retention as unknown as RevisionRetention,
    etcdBudgetOf(budget),
  )
  const flags = { progressNotify: false, prevKv: false, fragment: false }
  const createRequest = { key: NO_BYTES, rangeEnd: NO_BYTES, startRevision: 0, filters: [], watchId: 0n, ...flags }
  const refusalsOf = async (count: number): Promise<string[]> => {
    const reasons: string[] = []
    const send = ({ cancelReason }: WatchResponse) => reasons.push(cancelReason) > 0
    const stream = new WatchStream(shared, { send, fail() {} }, { login: undefined }, false)
    for (let i = 0; i < count; i++) await stream.receive({ createRequest })
    stream.close()
    return reasons.filter((reason) => reason !== '')
  }
  expect(await refusalsOf(WATCHES_MAX.stream + 1)).toEqual([expect.stringContaining('the stream already has')])
  shared.watches += WATCHES_MAX.node - 1
  expect(await refusalsOf(2)).toEqual([expect.stringContaining('the node already has')])
  expect(budget.bytes).toBe(0)
})

test('watches that are due together save their bookmarks a few at a time', async () => {
  const watch = () => {
    const answers = [Promise.resolve([])]
    return { version: 60_000_000, next: () => answers.pop() ?? new Promise(() => {}), close() {} }
  }
  const writes: (() => void)[] = []
  const write = () => new Promise<void>((resolve) => writes.push(resolve))
  const shared = new SharedWatchState(
    { clock: new ManualClock(), router: { watch }, write } as unknown as EtcdBackend,
    { begin() {}, bounds: () => ({ first: 1, compacted: 0, now: 2 }) } as unknown as RevisionRetention,
    etcdBudgetOf(new MemoryBudget(new ManualClock(), 512 << 20)),
  )
  const flags = { progressNotify: false, prevKv: false, fragment: false }
  const createRequest = { key: NO_BYTES, rangeEnd: NO_BYTES, startRevision: 0, filters: [], watchId: 0n, ...flags }
  const stream = new WatchStream(shared, { send: () => true, fail() {} }, { login: undefined }, false)
  for (let i = 0; i < 100; i++) await stream.receive({ createRequest })
  const finishWrites = async (): Promise<number> => {
    await new Promise(setImmediate)
    return writes.splice(0).map((finish) => finish()).length
  }
  expect([await finishWrites(), await finishWrites()]).toEqual([16, 16])
  stream.close()
  expect(await finishWrites()).toBe(0)
})

test('large previous values end a message early, and one revision cannot read them all', async () => {
  const value = encodeEtcdValue({ createRevision: 0, writeCount: 1, lease: 0n, value: new Uint8Array(600_000) })
  let reads = 0
  const readerAt = () => ({ get: async () => ({ version: ++reads, value }) })
  const deletes = Array.from(
    { length: 1_000 },
    (_, i) => ({ type: 'del', key: ETCD_SPAN.start + i, value: NO_BYTES }) as const,
  )
  const apart = eventsOf(
    deletes.map((event, i) => ({ version: 1_000 + i, events: [event] })),
    0,
    new Set(),
  )
  expect(await firstMessageWithPrevious(apart, true, readerAt, () => {})).toHaveLength(2)
  const together = eventsOf([{ version: 1_000, events: deletes }], 0, new Set())
  let room = 64 << 20
  const count = (bytes: number): void => {
    room -= bytes
    if (room < 0) throw new Error('no room')
  }
  await expect(firstMessageWithPrevious(together, true, readerAt, count)).rejects.toThrow('no room')
  expect(reads).toBeLessThan(150)
})
