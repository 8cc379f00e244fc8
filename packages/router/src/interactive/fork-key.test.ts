import { spanContains } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { forkKeyOf } from './fork-key.js'

it('lies in its span, so spans that do not overlap never share it', () => {
  const longer = (keys: string[]) => keys.flatMap((key) => [...'\0\x01ab\xfe\xff'].map((byte) => key + byte))
  const keys = ['', ...longer(['']), ...longer(longer([''])), ...longer(longer(longer([''])))]
  const spans = keys.flatMap((start) => [null, ...keys.filter((end) => end > start)].map((end) => ({ start, end })))
  expect(spans.filter((span) => !spanContains(span, forkKeyOf(span)))).toEqual([])
})

it.each<[string, (nowMs: number) => [string, string]]>([
  ['its start', (nowMs) => [`ada/${nowMs - 60_000}`, 'ada/~']],
  ['its end', (nowMs) => ['ada/', `ada/${nowMs}`]],
  ['both bounds', (nowMs) => [`ada/${nowMs - 60_000}`, `ada/${nowMs}`]],
])('rarely changes while a window moves %s', (_, boundsAt) => {
  const windows = Array.from({ length: 5_000 }, (_, ms) => boundsAt(1_799_999_998_000 + ms))
  expect(new Set(windows.map(([start, end]) => forkKeyOf({ start, end }))).size).toBeLessThanOrEqual(2)
})
