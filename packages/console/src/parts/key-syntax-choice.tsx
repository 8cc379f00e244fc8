import { KEY_SYNTAX_RULES, type KeySyntax } from '@cordillera/base'
import { capitalize } from '../model/format.js'
import { Notice } from './basics.js'

interface Props {
  readonly syntax: KeySyntax
  /** False if the text in the field breaks the rule of the syntax. */
  readonly isValid: boolean
  onChange(syntax: KeySyntax): void
}

/** Appears below a field for keys. It chooses how they are read, and explains a mistake. */
export function KeySyntaxChoice({ syntax, isValid, onChange }: Props) {
  return (
    <>
      <label className="row">
        <input
          className="switch"
          type="checkbox"
          checked={syntax === 'tuple'}
          onChange={({ target }) => onChange(target.checked ? 'tuple' : 'escaped')}
        />
        Read as a tuple
      </label>
      {!isValid && <Notice tone="neutral">{capitalize(KEY_SYNTAX_RULES[syntax])}.</Notice>}
    </>
  )
}
