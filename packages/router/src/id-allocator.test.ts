import { CordilleraError, type Key, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { WriteGuard } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { IdAllocator } from './id-allocator.js'

type Outcome = 'written' | 'unknown' | 'unknown-written'

/** A single key whose conditional writes have scripted outcomes. */
class SingleKeyRouter {
  value: { version: Version; value: Uint8Array } | undefined
  outcomes: Outcome[] = []
  #version = 10

  get(_key: Key, _deadline: number, done: (error: undefined, value: SingleKeyRouter['value']) => void): void {
    done(undefined, this.value)
  }

  put(
    _key: Key,
    value: Uint8Array,
    _deadline: number,
    done: (error: CordilleraError | undefined, version: Version) => void,
    { guard }: { guard?: WriteGuard | undefined } = {},
  ): void {
    const outcome = this.outcomes.shift() ?? 'written'
    const isMet = guard?.ifVersion === (this.value?.version ?? 0)
    if (isMet && outcome !== 'unknown') this.value = { version: ++this.#version, value: Buffer.from(value) }
    if (outcome !== 'written') done(new CordilleraError('OUTCOME_UNKNOWN'), 0)
    else if (isMet) done(undefined, this.#version)
    else done(new CordilleraError('VERSION_MISMATCH'), 0)
  }
}

function allocator(key: SingleKeyRouter): IdAllocator {
  return new IdAllocator({ router: key, clock: new ManualClock(), name: 'replica', first: 52 })
}

it('concurrent allocators never return the same id', async () => {
  const key = new SingleKeyRouter()
  const [a, b] = [allocator(key), allocator(key)]
  const ids = await Promise.all([a.allocate(), b.allocate(), a.allocate(), b.allocate(), b.allocate()])
  expect([...ids].sort()).toEqual([52, 53, 54, 55, 56])
  expect(await allocator(key).allocate()).toBe(57)
})

it('a hundred concurrent calls take two writes, and leave no ids in stock', async () => {
  const key = new SingleKeyRouter()
  const put = vi.spyOn(key, 'put')
  const ids = allocator(key)
  const expected = Array.from({ length: 100 }, (_, i) => 52 + 3 * i)
  expect(await Promise.all(expected.map(() => ids.allocate(3)))).toEqual(expected)
  expect(put).toHaveBeenCalledTimes(2)
  expect([await allocator(key).allocate(), await ids.allocate()]).toEqual([352, 353])
})

it('an id is not used if its allocation had an unknown outcome', async () => {
  const key = new SingleKeyRouter()
  key.outcomes = ['unknown', 'unknown-written']
  expect(await allocator(key).allocate()).toBe(53)
})

it('a counter that is not a number fails with CORRUPT', async () => {
  const key = new SingleKeyRouter()
  key.value = { version: 3, value: Buffer.from('many') }
  await expect(allocator(key).allocate()).rejects.toMatchObject({ code: 'CORRUPT' })
})
