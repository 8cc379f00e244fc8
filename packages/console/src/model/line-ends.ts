/**
 * A text field turns every line end into LF. The editor therefore keeps the true text, and repeats
 * each change of the field in it.
 */
export const LINE_ENDS = { LF: '\n', CRLF: '\r\n' } as const
const LINE_END = /\r\n?|\n/g

export const withLineEnds = (text: string, lineEnd: string): string => text.replace(LINE_END, lineEnd)

const endsOf = (text: string): string[] => text.match(LINE_END) ?? []

export type LineEnds = 'LF' | 'CRLF' | 'mixed'

/** Returns undefined for a single line. */
export function lineEndsOf(text: string): LineEnds | undefined {
  const ends = endsOf(text)
  if (ends.length === 0) return undefined
  return (['LF', 'CRLF'] as const).find((name) => ends.every((end) => end === LINE_ENDS[name])) ?? 'mixed'
}

export interface EditedText {
  /** With its true line ends. */
  readonly text: string
  /** The ends that the value had, or that the user chose. They outlast the deletion of all lines. */
  readonly style: LineEnds | undefined
  readonly undo?: Step | undefined
  readonly redo?: Step | undefined
}

/** A state that the field's own history can return to. It omits the text, which may be huge. */
interface Step {
  readonly fieldHash: number
  /** Only one, if all are the same. */
  readonly ends: readonly string[]
  readonly style: LineEnds | undefined
  readonly next: Step | undefined
}

export const editedTextOf = (text: string): EditedText => ({ text, style: lineEndsOf(text) })

export interface FieldChange {
  /** The text of the field after the change. */
  readonly field: string
  /** The end of the inserted text, or the place of the deleted one. */
  readonly caret: number
  /** The inserted text with its own line ends, if it was pasted or dropped. */
  readonly pasted?: string | undefined
  /** The line ends of `pasted` are known to be those of a value, and not those of a clipboard. */
  readonly isExact?: boolean
  readonly history?: 'undo' | 'redo' | undefined
}

/**
 * Untouched lines keep their ends, and new ones get those of the value. Pasted lines keep their own
 * only if the value has no uniform ones, or if an exact copy replaces all of it.
 */
export function applyChange(edited: EditedText, change: FieldChange): EditedText {
  const { field, pasted, isExact, history } = change
  const restored = history && tryRestore(edited, field, history)
  if (restored) return restored
  const undo = stepOf(edited, edited.undo)
  if (isExact && pasted !== undefined && withLineEnds(pasted, '\n') === field)
    return { text: pasted, style: lineEndsOf(pasted) ?? edited.style, undo }
  const uniformEnd = edited.style === 'LF' || edited.style === 'CRLF' ? LINE_ENDS[edited.style] : undefined
  const typedEnd = uniformEnd ?? /\r?\n/.exec(edited.text)?.[0] ?? '\n'
  const adapted = uniformEnd === undefined ? pasted : pasted?.replace(/\r?\n/g, uniformEnd)
  const text = repeatChange(edited.text, { ...change, pasted: adapted }, typedEnd)
  return { text, style: edited.style ?? lineEndsOf(text), undo }
}

function repeatChange(text: string, { field, caret, pasted = '' }: FieldChange, typedEnd: string): string {
  const old = withLineEnds(text, '\n')
  const tailMax = Math.min(old.length, field.length - caret)
  let tail = 0
  while (tail < tailMax && old.at(-1 - tail) === field.at(-1 - tail)) tail++
  const insertedEnd = field.length - tail
  const headMax = Math.min(old.length - tail, insertedEnd - withLineEnds(pasted, '\n').length)
  let head = 0
  while (head < headMax && old[head] === field[head]) head++

  const [oldEnds, pastedEnds] = [endsOf(text), endsOf(pasted)]
  return joinLines(field, [
    ...oldEnds.slice(0, endsOf(field.slice(0, head)).length),
    ...endsOf(field.slice(head, insertedEnd)).map((_, i) => pastedEnds[i] ?? typedEnd),
    ...oldEnds.slice(oldEnds.length - endsOf(field.slice(insertedEnd)).length),
  ])
}

function joinLines(field: string, ends: readonly string[]): string {
  let line = 0
  return field.replaceAll('\n', () => ends[line++] ?? ends[0]!)
}

/** One undo of the field may take back several changes, such as the letters of a word. */
function tryRestore(edited: EditedText, field: string, direction: 'undo' | 'redo'): EditedText | undefined {
  const fieldHash = hashOf(field)
  let passed = stepOf(edited, direction === 'undo' ? edited.redo : edited.undo)
  for (let step = edited[direction]; step !== undefined; step = step.next) {
    if (step.fieldHash === fieldHash) {
      const [undo, redo] = direction === 'undo' ? [step.next, passed] : [passed, step.next]
      return { text: joinLines(field, step.ends), style: step.style, undo, redo }
    }
    passed = { ...step, next: passed }
  }
  return undefined
}

function stepOf({ text, style }: EditedText, next: Step | undefined): Step {
  const ends = endsOf(text)
  const isUniform = ends.every((end) => end === ends[0])
  return { fieldHash: hashOf(withLineEnds(text, '\n')), ends: isUniform ? [ends[0] ?? '\n'] : ends, style, next }
}

/** FNV-1a. */
function hashOf(text: string): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
  return hash
}

/** The true text of a selection in the field. */
export function selectedText(text: string, start: number, end: number): string {
  const field = withLineEnds(text, '\n')
  return joinLines(field.slice(start, end), endsOf(text).slice(endsOf(field.slice(0, start)).length))
}
