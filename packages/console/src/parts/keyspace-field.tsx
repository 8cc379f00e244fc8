import { useState } from 'react'
import { type Keyspace, showKeyspace, sortKeyspaces } from '../model/spans.js'
import { Field, Notice } from './basics.js'

interface Props {
  readonly label: string
  readonly choices: readonly Keyspace[]
  /** Also offers to type a name, because a keyspace without keys is in no list. */
  readonly mayNameAnother: boolean
  readonly disabled?: boolean
  readonly value: Keyspace
  onChange(keyspace: Keyspace): void
}

export function ReservedNameNotice() {
  return (
    <Notice tone="neutral">
      Names that begin with <code>cordillera.</code> are for the store’s own data. Choose another keyspace.
    </Notice>
  )
}

const ANOTHER = 'Another keyspace…'

export function KeyspaceField({ label, choices, mayNameAnother, disabled, value, onChange }: Props) {
  const [isTyped, setTyped] = useState(value.name === '')
  const listed = new Map(sortKeyspaces(isTyped ? choices : [...choices, value]).map((one) => [showKeyspace(one), one]))
  function choose(option: string): void {
    setTyped(option === ANOTHER)
    onChange(listed.get(option) ?? { name: '', hashed: false })
  }
  return (
    <>
      <Field label={label}>
        <select
          className="input"
          disabled={disabled}
          value={isTyped ? ANOTHER : showKeyspace(value)}
          onChange={({ target }) => choose(target.value)}
        >
          {[...listed.keys(), ...(mayNameAnother ? [ANOTHER] : [])].map((option) => (
            <option key={option}>{option}</option>
          ))}
        </select>
      </Field>
      {isTyped && (
        <div className="row ends line">
          <Field label="Name of the keyspace">
            <input
              className="input mono"
              required
              disabled={disabled}
              value={value.name}
              onChange={({ target }) => onChange({ ...value, name: target.value })}
            />
          </Field>
          <label className="row">
            <input
              className="switch"
              type="checkbox"
              disabled={disabled}
              checked={value.hashed}
              onChange={({ target }) => onChange({ ...value, hashed: target.checked })}
            />
            Hashed
          </label>
        </div>
      )}
    </>
  )
}
