import { Buffer } from 'node:buffer'
import { type Key, sleep } from '@cordillera/base'
import { ExpiringWrite, MvccWrite, SafePoint } from '@cordillera/ranges'
import { describe, expect, it, vi } from 'vitest'
import { EXPIRIES, readExpiryKey } from './engine/engine-keys.js'
import { firstRows } from './engine/read-rows.js'
import { Fixture } from './testing/state-store-fixture.js'

it('finds all expired keys and idempotency records when the engine returns short chunks', async () => {
  const fixture = await Fixture.start()
  const keys = ['b', 'c', 'd']
  const id = 'x'.repeat(16)
  const writes = keys.map((key) => MvccWrite.of(key, 1, Buffer.from('x'), 1))
  const records = keys.map((key) => ({ key, id, fingerprint: id, outcome: 1, madeAt: 1 }))
  fixture.store.apply(fixture.replica(1), 1, 3, writes, undefined, records)
  fixture.apply(1, {})
  await fixture.flush()

  // LevelDB also limits a chunk by its bytes.
  const open = fixture.engine.snapshot.bind(fixture.engine)
  fixture.engine.snapshot = () => {
    const { iterate, ...rest } = open()
    return {
      ...rest,
      iterate: (span) => {
        const iterator = iterate(span)
        return { next: () => iterator.next(1), close: () => iterator.close() }
      },
    }
  }
  expect.soft(await fixture.clock.run(fixture.store.expiries.expiredKeys(1e12))).toEqual({ keys, next: undefined })
  await fixture.clock.run(fixture.store.idempotency.collect(2))
  expect(keys.filter((key) => fixture.store.idempotency.find(key, id))).toEqual([])
})

describe('the expiry index', () => {
  function putUntil(fixture: Fixture, expiresAt: number, keys: Key[], value = Buffer.from('x')): void {
    const version = fixture.replica(1).appliedIndex + 1
    const writes = keys.map((key) => new ExpiringWrite(key, version, value, 0, value.length, expiresAt))
    fixture.store.apply(fixture.replica(1), version, 3, writes)
  }

  it.each([false, true])('has one row for a renewed value, and none for a deleted one (slow: %s)', async (isSlow) => {
    const fixture = await Fixture.start()
    fixture.engine.isSlow = isSlow
    for (const expiresAt of [1_000, 2_000, 2_000]) {
      putUntil(fixture, expiresAt, ['b', 'c'])
      fixture.store.advanceSafePoint(SafePoint.of(Number(fixture.replica(1).appliedIndex)))
      await fixture.flush()
    }
    fixture.apply(1, { c: null })
    await fixture.flush()
    const rows = await fixture.clock.run(firstRows(fixture.engine, EXPIRIES, 10))
    expect(rows.map(([row]) => readExpiryKey(row))).toEqual([{ key: 'b', expiresAt: 2_000 }])
    expect(fixture.engine.blockingReads).toBe(0)
  })

  // Turns are long on a busy node, and a merge aborts unless a flush ends within seconds.
  it('costs a flush as few turns for 200 small values as for one', async () => {
    const fixture = await Fixture.start()
    const defer = vi.spyOn(fixture.clock, 'defer')
    const turnsToFlush = async (keys: Key[]): Promise<number> => {
      putUntil(fixture, 1_000, keys)
      fixture.store.advanceSafePoint(SafePoint.of(Number(fixture.replica(1).appliedIndex)))
      defer.mockClear()
      await fixture.flush()
      return defer.mock.calls.length
    }
    await turnsToFlush(['b'])
    const turns = await turnsToFlush(['b'])
    expect(await turnsToFlush(Array.from({ length: 200 }, (_, i) => `b${i}`))).toBe(turns)
  })

  it('keeps a stale row that a flush makes valid again during the walk', async () => {
    const fixture = await Fixture.start()
    putUntil(fixture, 1_000, ['b', 'c'])
    await fixture.flush()
    fixture.apply(1, { c: 'permanent' })
    await fixture.flush()
    const { next } = await fixture.clock.run(fixture.store.expiries.expiredKeys(5_000, undefined, 1))
    putUntil(fixture, 1_000, ['c'])
    fixture.engine.stallWrites()
    const both = Promise.all([fixture.store.flush(), fixture.store.expiries.expiredKeys(5_000, next)])
    await fixture.clock.run(sleep(fixture.clock, 100))
    fixture.engine.releaseWrites()
    await fixture.clock.run(both)
    expect((await fixture.clock.run(fixture.store.expiries.expiredKeys(5_000))).keys).toEqual(['b', 'c'])
  })

  it('keeps the row of a value that became permanent until it is due, and then only drops the row', async () => {
    const fixture = await Fixture.start()
    const countRows = async () => (await fixture.clock.run(firstRows(fixture.engine, EXPIRIES, 10))).length
    putUntil(fixture, 1_000, ['b'])
    await fixture.flush()
    fixture.apply(1, { b: 'permanent' })
    await fixture.flush()
    expect(await countRows()).toBe(1)
    expect((await fixture.clock.run(fixture.store.expiries.expiredKeys(5_000))).keys).toEqual([])
    expect(await countRows()).toBe(0)
  })

  it('ends a page early after large values', async () => {
    const fixture = await Fixture.start()
    const keys = Array.from({ length: 70 }, (_, i) => `b${100 + i}`)
    putUntil(fixture, 1_000, keys, Buffer.alloc(300_000))
    await fixture.flush()
    const first = await fixture.clock.run(fixture.store.expiries.expiredKeys(5_000))
    const second = await fixture.clock.run(fixture.store.expiries.expiredKeys(5_000, first.next))
    expect([first.keys, second.keys]).toEqual([keys.slice(0, 64), keys.slice(64)])
  })
})
