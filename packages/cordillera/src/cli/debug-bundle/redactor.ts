import { createHmac, randomBytes } from 'node:crypto'
import { keyFromText } from '@cordillera/base'
import { splitKeyspace, withoutTokens } from '@cordillera/ranges'

const KEY_FIELD = /^(?:keys?|start|end|prefix|cursor|primary)$|Keys?$/
const VALUE_FIELD = /^values?$/
/** A JSON string. Its end may have been cut off. */
const QUOTED = /"(?:[^"\\\n]|\\.?)*"?/g
/** Failed assertions and the argument checks of Node.js print arbitrary data. */
const DUMP = /(unexpected value|Received) [^\n]*/g

/**
 * Removes user data from the parts of a debug bundle. Keys become hashes. The salt is never stored,
 * so a reader can tell that two keys are equal, but cannot test a guess.
 */
export class Redactor {
  readonly #salt = randomBytes(32)
  readonly #withKeys: boolean

  constructor({ withKeys }: { readonly withKeys: boolean }) {
    this.#withKeys = withKeys
  }

  json(document: unknown, indent?: number): string {
    const redact = this.#field.bind(this)
    function replace(this: { encoding?: unknown }, name: string, value: unknown): unknown {
      return redact(name, value, this.encoding)
    }
    return `${JSON.stringify(document, replace, indent)}\n`
  }

  /** Messages always quote keys, so everything in quotes counts as a key. */
  text(message: string): string {
    const text = withoutTokens(message).replace(DUMP, '$1 (removed)')
    return this.#withKeys ? text : text.replace(QUOTED, (quoted) => this.#hash(quoted.slice(1, -1)))
  }

  #field(name: string, value: unknown, encoding: unknown): unknown {
    if (VALUE_FIELD.test(name)) return '(removed)'
    if (!KEY_FIELD.test(name)) return typeof value === 'string' ? this.text(value) : value
    if (this.#withKeys || value === null) return value
    if (typeof value === 'object') return this.#hash(JSON.stringify(value))
    if (typeof value !== 'string') return value
    if (encoding === 'base64url') return this.#hash(Buffer.from(value, encoding).toString('latin1'))
    // Log events have stored keys, and the admin API has text without the keyspace prefix.
    return this.#hash(splitKeyspace(value)?.key ?? keyFromText(value))
  }

  #hash(key: string): string {
    return key === '' ? '' : `#${createHmac('sha256', this.#salt).update(key).digest('hex').slice(0, 12)}`
  }
}
