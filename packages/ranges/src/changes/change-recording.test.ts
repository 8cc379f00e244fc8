import { Buffer } from 'node:buffer'
import { expect, it } from 'vitest'
import { MvccWrite } from '../commands/mvcc-write.js'
import { joinSpans } from '../descriptors/span-list.js'
import { changesOf, recordingWithin, recordSpans, uniteRecordings } from './change-recording.js'

const spans = (...pairs: string[]) => pairs.map(([start, end]) => ({ start: start!, end: end! }))
const first = recordSpans(undefined, { added: spans('cf'), dropped: [] }, 5)!

it('keeps the history of keys that stay recorded', () => {
  const next = recordSpans(first, { added: spans('ad', 'xz'), dropped: spans('eg') }, 9)!
  expect(next.spans.map(({ start, end, since }) => start + end + since)).toEqual(['ac9', 'ce5', 'xz9'])
  expect(recordSpans(next, { added: [], dropped: spans('az') }, 10)).toBeUndefined()
})

it('is the same after a split and a merge', () => {
  for (const key of 'bcdfg') {
    const left = recordingWithin(first, { start: '', end: key })
    expect(uniteRecordings(left, recordingWithin(first, { start: key, end: null }))).toEqual(first)
  }
})

it('reports an expiry only for the deletion that removes the value', () => {
  const [once, twice, absent] = [...'ccd'].map((key, i) => MvccWrite.of(key, 6 + i, undefined)) as [
    MvccWrite,
    MvccWrite,
    MvccWrite,
  ]
  const cleanups = new Map<MvccWrite, boolean>().set(once, true).set(twice, true).set(absent, false)
  const changes = changesOf(first, [once, twice, absent, MvccWrite.of('f', 9, Buffer.from('outside'))], cleanups)
  expect(changes).toMatchObject([{ type: 'expire', key: 'c', version: 6 }])
})

it('joins spans, and covers gaps to stay within a limit', () => {
  expect(joinSpans(spans('mn', 'ad', 'bc', 'de', 'xz'))).toEqual(spans('ae', 'mn', 'xz'))
  expect(joinSpans(spans('ae', 'mn', 'xz'), 2)).toEqual(spans('ae', 'mz'))
})
