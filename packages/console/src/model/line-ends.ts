/**
 * A text field turns every line end into LF. The editor therefore keeps the true text, and repeats
 * each change of the field in it.
 */
export const LINE_ENDS = { LF: '\n', CRLF: '\r\n' } as const
const LINE_END = /\r\n?|\n/g

export const withLineEnds = (text: string, lineEnd: string): string => text.replace(LINE_END, lineEnd)

const endsOf = (text: string): string[] => text.match(LINE_END) ?? []

/** Returns undefined for a single line. */
export function lineEndsOf(text: string): 'LF' | 'CRLF' | 'mixed' | undefined {
  const ends = endsOf(text)
  if (ends.length === 0) return undefined
  return (['LF', 'CRLF'] as const).find((name) => ends.every((end) => end === LINE_ENDS[name])) ?? 'mixed'
}

export interface FieldChange {
  /** The text of the field after the change. */
  readonly field: string
  /** The end of the inserted text, or the place of the deleted one. */
  readonly caret: number
  /** The inserted text with its own line ends, if it was pasted or dropped. */
  readonly pasted: string | undefined
}

/** Untouched and pasted lines keep their ends, and a typed one gets `typedEnd`. */
export function applyChange(text: string, { field, caret, pasted = '' }: FieldChange, typedEnd: string): string {
  const old = withLineEnds(text, '\n')
  const tailMax = Math.min(old.length, field.length - caret)
  let tail = 0
  while (tail < tailMax && old.at(-1 - tail) === field.at(-1 - tail)) tail++
  const insertedEnd = field.length - tail
  const headMax = Math.min(old.length - tail, insertedEnd - withLineEnds(pasted, '\n').length)
  let head = 0
  while (head < headMax && old[head] === field[head]) head++

  const [oldEnds, pastedEnds] = [endsOf(text), endsOf(pasted)]
  const ends = [
    ...oldEnds.slice(0, endsOf(field.slice(0, head)).length),
    ...endsOf(field.slice(head, insertedEnd)).map((_, i) => pastedEnds[i] ?? typedEnd),
    ...oldEnds.slice(oldEnds.length - endsOf(field.slice(insertedEnd)).length),
  ]
  let line = 0
  return field.replaceAll('\n', () => ends[line++]!)
}
