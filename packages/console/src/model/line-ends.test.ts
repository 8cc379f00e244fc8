import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { applyChange, type EditedText, editedTextOf, lineEndsOf, selectedText, withLineEnds } from './line-ends.js'

const texts = fc.string({ unit: fc.constantFrom('a', 'b', '\n', '\r\n', '\ra') })
const inField = (text: string): string => withLineEnds(text, '\n')
const pasteOf = (before: string, pasted: string, after: string) => ({
  field: inField(before + pasted + after),
  caret: inField(before + pasted).length,
  pasted,
})

it('keeps the line ends around a paste or a deletion in a mixed value, and those of the pasted text', async () => {
  await fc.assert(
    fc.property(texts, texts, texts, texts, (before, selected, pasted, after) => {
      const text = before + selected + after
      expect(selectedText(text, inField(before).length, inField(before + selected).length)).toBe(selected)
      expect(applyChange({ text, style: 'mixed' }, pasteOf(before, pasted, after)).text).toBe(before + pasted + after)
    }),
  )
})

it('gives new lines the ends of a uniform value, even after all of it was cut', () => {
  expect(applyChange(editedTextOf('a\r\nb'), { field: 'a\n\nb', caret: 2 }).text).toBe('a\r\n\r\nb')
  expect(applyChange(editedTextOf('a\n'), pasteOf('a\n', 'b\r\n', '')).text).toBe('a\nb\n')
  const emptied = applyChange(editedTextOf('a\r\n'), { field: '', caret: 0 })
  expect(applyChange(emptied, pasteOf('', 'b\n', '')).text).toBe('b\r\n')
  expect(applyChange(emptied, { ...pasteOf('', 'b\n', ''), isExact: true }).text).toBe('b\n')
})

it('restores the line ends of each state that an undo or a redo returns to', async () => {
  await fc.assert(
    fc.property(fc.uniqueArray(texts, { selector: inField, minLength: 3 }), ([first, ...others]) => {
      let edited: EditedText = editedTextOf(first!)
      const travel = (history: 'undo' | 'redo', text: string): void => {
        edited = applyChange(edited, { field: inField(text), caret: 0, history })
        expect(edited.text).toBe(text)
      }
      for (const text of others) edited = applyChange(edited, { ...pasteOf('', text, ''), isExact: true })
      travel('undo', first!)
      for (const text of others) travel('redo', text)
      travel('undo', others[0]!)
    }),
  )
})

it('names the line ends of a text', () => {
  expect(['a', 'a\n', 'a\r\nb\r\n', 'a\r\nb\n'].map(lineEndsOf)).toEqual([undefined, 'LF', 'CRLF', 'mixed'])
})
