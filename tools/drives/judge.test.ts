import { expect, test } from 'vitest'
import { judge } from './judge.ts'
import { type JournalEvent, planOf, valueFor, type WriteEnding } from './load.ts'

const LANE = 0
const NUMBERS = [1, 2, 3, 4, 5, 6, 7, 8]
const BATCH = NUMBERS.find((number) => planOf({ lane: LANE, number }).changes.filter(({ bytes }) => bytes).length > 1)!

/** Write `n` begins at `10 * n`, and ends 5 ms later. */
function journalOf(numbers: number[], ending: WriteEnding): JournalEvent[] {
  return numbers.flatMap((number) => [
    { atMs: 10 * number, is: 'begin', lane: LANE, number },
    { atMs: 10 * number + 5, lane: LANE, number, ...ending },
  ])
}

function entriesAfter(numbers: number[]) {
  const entries = new Map<string, Buffer>()
  for (const number of numbers) {
    for (const { key, bytes } of planOf({ lane: LANE, number }).changes) {
      if (bytes === undefined) entries.delete(key)
      else entries.set(key, valueFor(number, bytes))
    }
  }
  return [...entries]
}

const durable = journalOf(NUMBERS, { is: 'done', isDurable: true })
const unsynced = journalOf(NUMBERS, { is: 'done', isDurable: false })

test('a durable write must survive once it is acknowledged', () => {
  const entries = entriesAfter(NUMBERS.slice(0, -1))
  expect(judge(entries, durable, 84).unproven).toEqual([])
  expect(() => judge(entries, durable, 86)).toThrow('has lost a durable write')
})

test('unsynced writes may be lost only from the end, and only until a sync', () => {
  const entries = entriesAfter([1, 2, 3])
  expect(judge(entries, unsynced, Infinity).unproven).toHaveLength(5)
  expect(() => judge(entriesAfter([1, 3]), unsynced, Infinity)).toThrow('came before a surviving one')
  const synced: JournalEvent[] = [...unsynced, { atMs: 100, is: 'durable', name: 'close', sinceMs: 90 }]
  expect(() => judge(entries, synced, Infinity)).toThrow('has lost a durable write')
})

test('a write with an unknown outcome is there in full or not at all', () => {
  const events = journalOf([BATCH], { is: 'failed', code: 'OUTCOME_UNKNOWN' })
  expect(() => judge([], events, Infinity)).not.toThrow()
  expect(() => judge(entriesAfter([BATCH]), events, Infinity)).not.toThrow()
  expect(() => judge(entriesAfter([BATCH]).slice(1), events, Infinity)).toThrow('a part of a write')
})

test('a refused write and a damaged value are faults', () => {
  const refused = journalOf([1], { is: 'failed', code: 'DISK_FULL' })
  expect(() => judge(entriesAfter([1]), refused, Infinity)).toThrow('refused with DISK_FULL')
  const entries = entriesAfter(NUMBERS)
  entries[0]![1] = Buffer.concat([entries[0]![1], Buffer.alloc(1)])
  expect(() => judge(entries, durable, Infinity)).toThrow('nobody wrote')
})
