import { Buffer } from 'node:buffer'
import { encodeEtcdValue } from '@cordillera/ranges'
import { expect, test, vi } from 'vitest'
import { EventType } from '../messages.js'
import { firstMessageWithPrevious } from './events.js'

const MIB = 1 << 20

function overwrite(key: string) {
  const kv = {
    key: Buffer.from(key),
    value: Buffer.from('v'),
    createRevision: 5,
    modRevision: 90,
    version: 3,
    lease: 0n,
  }
  return { type: EventType.PUT, kv }
}

/** One revision that overwrites values of these sizes. Each key is its index. */
function revisionOver(sizes: readonly number[]) {
  const get = vi.fn(async (key: string) => {
    const value = Buffer.alloc(sizes[Number(/\d+$/.exec(key))]!)
    return { version: 7, value: encodeEtcdValue({ createRevision: 5, writeCount: 2, lease: 0n, value }) }
  })
  const events = sizes.map((_, i) => overwrite(`${i}`))
  return {
    events,
    get,
    read: () =>
      firstMessageWithPrevious(
        events,
        true,
        () => ({ get }),
        () => {},
      ),
  }
}

test('a key that is restored where none existed has no previous value', async () => {
  const events = [overwrite('k')]
  expect(
    await firstMessageWithPrevious(
      events,
      true,
      () => ({ get: async () => undefined }),
      () => {},
    ),
  ).toEqual(events)
})

test('the previous value comes from an earlier event of the same message', async () => {
  const { events, get, read } = revisionOver([1])
  const { type, kv } = events[0]!
  events.push({ type, kv: { ...kv, modRevision: 91, version: 4 } })
  expect((await read()).map(({ prevKv }) => prevKv!.modRevision)).toEqual([7, 90])
  expect(get).toHaveBeenCalledTimes(1)
})

test('large values among small ones are dropped, and read again by themselves', async () => {
  const sizes = [...Array(20).fill(1), 2 * MIB, 3, 2 * MIB]
  const { get, read } = revisionOver(sizes)
  expect((await read()).map(({ prevKv }) => prevKv!.value.length)).toEqual(sizes)
  expect(get.mock.calls.filter(([key]) => key.endsWith('20'))).toHaveLength(2)
})

test('a large new value makes no previous value be read twice', async () => {
  const { events, get, read } = revisionOver(Array(128).fill(1))
  Object.assign(events.at(-1)!.kv, { version: 1, value: Buffer.alloc(MIB) })
  expect(await read()).toHaveLength(128)
  expect(get).toHaveBeenCalledTimes(127)
})
