import { Buffer } from 'node:buffer'
import { SeededRandom } from '@cordillera/base'
import { expect, it } from 'vitest'
import { TimeSlicer } from '../load/time-slicer.js'
import { testClock } from '../testing/http-client.js'
import { type BatchOp, operationLimit, operationsOf } from './batch-body.js'

const slicer = new TimeSlicer(testClock)

async function read(text: string | Uint8Array, shared = slicer): Promise<BatchOp[]> {
  const all: BatchOp[] = []
  for await (const ops of operationsOf(Buffer.from(text as string), shared)) all.push(...ops)
  return all
}

it('finds the operations that JSON.parse finds', async () => {
  const random = new SeededRandom(7)
  const pick = <T>(...choices: readonly T[]): T => choices[random.below(choices.length)]!
  const text = (): string => pick('', 'a', '"', '\\', '\\"', ']}', ',[{', 'é😀\n', 'x'.repeat(random.below(9_000)))
  for (let round = 0; round < 50; round++) {
    const ops = Array.from({ length: 1 + random.below(60) }, () =>
      pick({ op: 'put', key: text(), value: text() }, { op: 'del', key: text(), ifVersion: 7 }),
    )
    expect(await read(JSON.stringify({ ops }, undefined, random.below(3)))).toEqual(ops)
  }
})

it.each([
  ['{"ops":[{"op":"del","key":"a"}]', 'not JSON|only the member'],
  ['{"ops":[{"op":"del","key":"a"}}}', 'not JSON'],
  ['{"ops":[{"op":"del","key":"a"},]}', 'not JSON'],
  ['{"ops":[{"op":"del","key":"a"} {"op":"del","key":"a"}]}', 'not JSON'],
  ['{"ops":[{"op":"del","key":"a"}],"more":1}', 'only the member'],
  ['{"ops":[{"op":"del","key":"a"}]}]', 'only the member'],
  ['{"ops":[{"op":"del","key":"a', 'not JSON'],
  [`{"ops":[${'['.repeat(100_000)}`, 'nested'],
  [`{"ops":[{"op":"del","key":"${'a'.repeat(20_000)}"},]}`, 'not JSON'],
  ['{"more":1,"ops":[]}', 'unknown member'],
  [`{"more":"${'a'.repeat(100_000)}","ops":[]}`, 'only member'],
  ['{"ops":[', 'not JSON'],
])('refuses %.60s', async (text, detail) => {
  await expect(read(text)).rejects.toMatchObject({ code: 'BAD_REQUEST', message: expect.stringMatching(detail) })
})

it('refuses bytes that are not UTF-8', async () => {
  const bytes = Buffer.from('{"ops":[{"op":"del","key":"\xff"}]}', 'latin1')
  await expect(read(bytes)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
})

it('counts operations across chunk boundaries', () => {
  const op = '{"op":"put","key":"],[{\\\\","value":"\\",,"}'
  for (const size of [1, 7, 64 * 1024]) {
    const [enough, tooMany] = [operationLimit(10_000), operationLimit(10_000)]
    const bytes = Buffer.from(`{"ops":[${op}${`,${op}`.repeat(10_000)}`)
    const last = bytes.length - op.length - 1
    for (let at = 0; at < last; at += size)
      expect(enough(bytes.subarray(at, Math.min(at + size, last)))).toBe(undefined)
    expect(tooMany(bytes)).toMatchObject({
      code: 'BATCH_TOO_LARGE',
      message: 'a batch can have at most 10000 operations',
    })
  }
})

it('parses a few operations at a time', async () => {
  let [steps, rounds] = [0, 0]
  const clock = {
    ...testClock,
    now: () => 3 * steps++,
    defer: (callback: () => void) => {
      rounds++
      testClock.defer(callback)
    },
  }
  const op = '{"op":"del","key":"a"}'
  expect(await read(`{"ops":[${op}${`,${op}`.repeat(9_999)}]}`, new TimeSlicer(clock))).toHaveLength(10_000)
  expect(rounds).toBeGreaterThan(3)
})
