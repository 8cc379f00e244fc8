import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { applyChange, lineEndsOf, withLineEnds } from './line-ends.js'

const texts = fc.string({ unit: fc.constantFrom('a', 'b', '\n', '\r\n', '\ra') })
const inField = (text: string): string => withLineEnds(text, '\n')

it('keeps the line ends around a paste or a deletion, and those of the pasted text', async () => {
  await fc.assert(
    fc.property(texts, texts, texts, texts, (before, selected, pasted, after) => {
      const change = { field: inField(before + pasted + after), caret: inField(before + pasted).length, pasted }
      expect(applyChange(before + selected + after, change, '\n')).toBe(before + pasted + after)
    }),
  )
})

it('gives a typed line the chosen end', () => {
  expect(applyChange('a\nb', { field: 'a\n\nb', caret: 2, pasted: undefined }, '\r\n')).toBe('a\r\n\nb')
})

it('names the line ends of a text', () => {
  expect(['a', 'a\n', 'a\r\nb\r\n', 'a\r\nb\n'].map(lineEndsOf)).toEqual([undefined, 'LF', 'CRLF', 'mixed'])
})
