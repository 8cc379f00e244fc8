import { Buffer } from 'node:buffer'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { ReadThreadLimiter } from './read-thread-limiter.js'

it.each([
  [undefined, 2],
  ['16', 8],
  ['1', 1],
  ['many', 1],
])('with a pool size of %s, stuck reads hold %i threads', async (poolSize, held) => {
  const threads = new ReadThreadLimiter(poolSize)
  const stuck = vi.fn(() => new Promise<never>(() => {}))
  for (let i = 0; i < 10; i++) {
    void threads.run(stuck)
    void threads.lookUp(stuck, ['a'])
    void threads.lookUp(stuck, ['a', 'b'])
    await nextTurn()
  }
  expect(stuck).toHaveBeenCalledTimes(held)
})

it('shares trips within a snapshot, and fails only the unreadable key', async () => {
  const threads = new ReadThreadLimiter()
  const snapshot = (name: string) =>
    vi.fn(async (keys: string[]) => {
      if (keys.includes('bad')) throw new Error('unreadable')
      return keys.map((key) => Buffer.from(`${name} ${key}`))
    })
  const [older, newer] = [snapshot('old'), snapshot('new')]
  const reads = [...['a', 'bad', 'c'].map((key) => threads.lookUp(older, [key])), threads.lookUp(newer, ['a'])]
  const found = await Promise.all(reads.map((read) => read.then(String, String)))
  expect(found).toEqual(['old a', 'Error: unreadable', 'old c', 'new a'])
  expect(older).toHaveBeenNthCalledWith(1, ['a', 'bad'])
})

it('fetches large rows one at a time', async () => {
  const threads = new ReadThreadLimiter('2')
  const large = Buffer.alloc(3 << 20)
  const getMany = vi.fn(async (keys: string[]) => keys.map(() => large))
  await Promise.all(Array.from({ length: 11 }, (_, i) => threads.lookUp(getMany, [`${i}`])))
  expect(getMany.mock.calls.map(([keys]) => keys.length)).toEqual([8, 1, 1, 1])
})
