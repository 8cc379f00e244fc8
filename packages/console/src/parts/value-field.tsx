import { useRef, useState } from 'react'
import { type Bytes, fromText, toHex, tryEditableText, tryFromHex } from '../model/bytes.js'
import { applyChange, LINE_ENDS, lineEndsOf, withLineEnds } from '../model/line-ends.js'
import { Choice, Field, Notice } from './basics.js'

export interface ValueDraft {
  readonly mode: 'text' | 'hex'
  /** With its true line ends, which the field does not show. */
  readonly text: string
  /** The end of a line that the user types. */
  readonly typedEnd: string
}

/** A value that cannot be typed is edited as hex. */
export function draftOf(value: Bytes, wanted: ValueDraft['mode']): ValueDraft {
  const text = wanted === 'text' ? tryEditableText(value) : undefined
  return text === undefined ? { mode: 'hex', text: toHex(value), typedEnd: '\n' } : textDraftOf(text, '\n')
}

function textDraftOf(text: string, lastTypedEnd: string): ValueDraft {
  return { mode: 'text', text, typedEnd: /\r?\n/.exec(text)?.[0] ?? lastTypedEnd }
}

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
  const pasted = useRef<string>(undefined)
  const [refused, setRefused] = useState<ValueDraft>()
  const lineEnds = draft.mode === 'text' ? lineEndsOf(draft.text) : undefined
  function onInput({ value: field, selectionEnd: caret }: HTMLTextAreaElement): void {
    const change = { field, caret, pasted: pasted.current }
    pasted.current = undefined
    if (draft.mode === 'hex') onChange({ ...draft, text: field })
    else onChange(textDraftOf(applyChange(draft.text, change, draft.typedEnd), draft.typedEnd))
  }
  function remember(transfer: DataTransfer): void {
    pasted.current = transfer.getData('text/plain')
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
          onInput={({ currentTarget }) => onInput(currentTarget)}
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
                name !== 'mixed' && onChange(textDraftOf(withLineEnds(draft.text, LINE_ENDS[name]), draft.typedEnd))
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
