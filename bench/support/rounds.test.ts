import { expect, test } from 'vitest'
import { hasStoppedRising, NOT_STEADY, repeatUntilSteady, steadyMedians } from './rounds.ts'

const FLAGS = { rounds: 3, 'extra-rounds': 5 }
const replay = (rates: number[]) => () => ({ perSec: rates.shift()! })

test('a slow round in the middle of a warm-up does not end it', () => {
  const rates = [442, 623, 764, 885, 1_287, 632, 1_223, 1_645]
  for (let length = 0; length <= rates.length; length++) expect(hasStoppedRising(rates.slice(0, length), 3)).toBe(false)
  expect(hasStoppedRising([...rates, 1_600, 900, 1_700], 3)).toBe(true)
})

test('a rate is steady only after two rounds that do not count', () => {
  expect(hasStoppedRising([100, 100, 100, 100], 3)).toBe(false)
  expect(hasStoppedRising([100, 100, 100, 100, 100], 3)).toBe(true)
})

test('the medians leave out the rounds in which the rate rose', async () => {
  const rates = [10, 50, 100, 104, 60, 108, 999]
  expect(await steadyMedians(replay(rates), FLAGS)).toEqual({ perSec: 104, note: undefined })
  expect(rates).toEqual([999])
})

test('a rate that still rises at the limit is marked', async () => {
  const rates = [1, 2, 3, 4, 5, 6, 7, 8, 9]
  expect(await steadyMedians(replay(rates), FLAGS)).toEqual({ perSec: 7, note: NOT_STEADY })
  expect(rates).toEqual([9])
})

test('the rounds go on until the last subject is steady', async () => {
  const round = (number: number) => [{ perSec: 100, number }, { perSec: Math.min(number, 4) }]
  const { counted, note } = await repeatUntilSteady(round, FLAGS)
  expect(counted[0]!.map(({ number }) => number)).toEqual([5, 6, 7])
  expect(note).toBeUndefined()
})
