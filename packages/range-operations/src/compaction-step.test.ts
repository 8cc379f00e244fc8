import type { KeySpan } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { COMPACTION_STEP_BYTES, endOfCompactionStep } from './compaction-step.js'

/** The number of keys in each step, if every key takes this fraction of a step. */
async function stepsOver(keys: readonly string[], fraction: number): Promise<number[]> {
  const countOf = ({ start, end }: KeySpan): number => keys.filter((key) => start <= key && key < end).length
  const bytesOf = async (span: KeySpan) => countOf(span) * fraction * COMPACTION_STEP_BYTES
  const counts: number[] = []
  for (let start = 'k\0'; start < 'k\x01';) {
    const end = await endOfCompactionStep({ start, end: 'k\x01' }, bytesOf)
    counts.push(countOf({ start, end }))
    start = end
  }
  return counts
}

it.each<[string, (i: number) => string]>([
  ['decimal keys', (i) => `k\0!docs!${i}`],
  ['keys with a long common prefix', (i) => `k\0${'\xff'.repeat(200)}${i}`],
  ['binary keys', (i) => `k\0\0\0${String.fromCharCode(i >> 8, i & 255)}`],
])('divides %s into steps of about the same size', async (_, keyOf) => {
  const counts = await stepsOver(
    Array.from({ length: 1_000 }, (_, i) => keyOf(i)),
    1 / 100,
  )
  expect(counts.reduce((sum, count) => sum + count)).toBe(1_000)
  expect(Math.max(...counts)).toBeLessThanOrEqual(125)
  expect(Math.min(...counts.slice(0, -1))).toBeGreaterThanOrEqual(75)
})

it('gives a key that is larger than a step its own', async () => {
  expect(await stepsOver(['k\0a', 'k\0b'], 2)).toEqual([1, 1, 0])
})
