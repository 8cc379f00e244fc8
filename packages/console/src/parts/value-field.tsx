import { type InputEvent, type SyntheticEvent, useRef, useState } from 'react'
import { rememberCopy, tryCopiedText } from '../data/clipboard.js'
import { type Bytes, fromText, toHex, tryEditableText, tryFromHex } from '../model/bytes.js'
import {
  applyChange,
  type EditedText,
  editedTextOf,
  LINE_ENDS,
  lineEndsOf,
  selectedText,
  withLineEnds,
} from '../model/line-ends.js'
import { Choice, Field, Notice } from './basics.js'

export interface ValueDraft extends EditedText {
  readonly mode: 'text' | 'hex'
}

/** A value that cannot be typed is edited as hex. */
export function draftOf(value: Bytes, wanted: ValueDraft['mode']): ValueDraft {
  const text = wanted === 'text' ? tryEditableText(value) : undefined
  return { mode: text === undefined ? 'hex' : 'text', ...editedTextOf(text ?? toHex(value)) }
}

const HISTORY_INPUTS: Readonly<Record<string, 'undo' | 'redo'>> = { historyUndo: 'undo', historyRedo: 'redo' }

/** Returns undefined if the draft is not valid hex. */
export const tryValueOf = ({ mode, text }: ValueDraft): Bytes | undefined =>
  mode === 'text' ? fromText(text) : tryFromHex(text)

interface Props {
  readonly draft: ValueDraft
  /** The result of {@link tryValueOf}, which is slow for a large value. */
  readonly value: Bytes | undefined
  onChange(draft: ValueDraft): void
}

export function ValueField({ draft, value, onChange }: Props) {
  const transferred = useRef('')
  const [refused, setRefused] = useState<ValueDraft>()
  const lineEnds = draft.mode === 'text' ? lineEndsOf(draft.text) : undefined
  function onInput({ currentTarget, nativeEvent: { inputType } }: InputEvent<HTMLTextAreaElement>): void {
    const { value: field, selectionEnd: caret } = currentTarget
    const pasted = ['insertFromPaste', 'insertFromDrop'].includes(inputType) ? transferred.current : undefined
    const copied = pasted && tryCopiedText(pasted)
    const change = { field, caret, pasted: copied ?? pasted, isExact: !!copied, history: HISTORY_INPUTS[inputType] }
    onChange(draft.mode === 'hex' ? { ...draft, text: field } : { mode: 'text', ...applyChange(draft, change) })
  }
  function onCopy({ currentTarget: { selectionStart, selectionEnd } }: SyntheticEvent<HTMLTextAreaElement>): void {
    if (selectionStart < selectionEnd) rememberCopy(selectedText(draft.text, selectionStart, selectionEnd))
  }
  function remember(transfer: DataTransfer): void {
    transferred.current = transfer.getData('text/plain')
  }
  function chooseMode(mode: ValueDraft['mode']): void {
    if (value === undefined || mode === draft.mode) return
    const converted = draftOf(value, mode)
    if (converted.mode === mode) onChange(converted)
    else setRefused(draft)
  }
  return (
    <div className="field">
      <Field label="Value">
        {/* `onChange` would miss a paste that changes only the line ends. */}
        <textarea
          className="input mono"
          spellCheck={false}
          aria-invalid={value === undefined}
          value={withLineEnds(draft.text, '\n')}
          onPaste={({ clipboardData }) => remember(clipboardData)}
          onDrop={({ dataTransfer }) => remember(dataTransfer)}
          onCopy={onCopy}
          onCut={onCopy}
          onDragStart={onCopy}
          onInput={onInput}
        />
      </Field>
      <div className="row">
        <Choice label="Edit as" options={['text', 'hex']} value={draft.mode} onChange={chooseMode} />
        <span className="grow" />
        {lineEnds && (
          <>
            <span className="muted">{lineEnds === 'mixed' ? 'Mixed line ends' : 'Line ends'}</span>
            <Choice
              label="Line ends"
              options={['LF', 'CRLF']}
              value={lineEnds}
              onChange={(name) =>
                name !== 'mixed' &&
                onChange({ mode: 'text', ...editedTextOf(withLineEnds(draft.text, LINE_ENDS[name])) })
              }
            />
          </>
        )}
      </div>
      {value === undefined && <Notice tone="neutral">Hex needs pairs of the digits 0–9 and a–f.</Notice>}
      {refused === draft && (
        <Notice tone="neutral">
          This value is not UTF-8, or has control characters, so it can be edited only as hex.
        </Notice>
      )}
    </div>
  )
}
