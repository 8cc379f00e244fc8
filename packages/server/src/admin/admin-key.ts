import type { AdminEncoding } from '@cordillera/api'
import { hasKeyEscape, KEY_SYNTAX_RULES, type Key, keyToText, tryReadKey } from '@cordillera/base'
import { badEncoding, checkKeySize, decodeKey, utf8Of } from '../messages/key-codec.js'

/** Decodes a key in the query of an admin route. Throws KEY_TOO_LARGE or BAD_ENCODING. */
export function decodeAdminKey(given: Key, encoding: AdminEncoding | undefined): Key {
  // The commands print keys with escapes. Taken as text, a pasted key would silently be another one.
  if (encoding === undefined && hasKeyEscape(given)) {
    throw badEncoding('the key has \\xNN; set encoding to escaped if that is a byte, or to text if it is a backslash')
  }
  if (encoding !== 'escaped' && encoding !== 'tuple') return decodeKey(given, encoding ?? 'text')
  const text = keyToText(given)
  if (text === undefined) throw badEncoding('the key is not UTF-8')
  const key = tryReadKey(text, encoding)
  if (key === undefined) throw badEncoding(KEY_SYNTAX_RULES[encoding])
  return checkKeySize(key)
}

/** Like {@link decodeAdminKey}, for a string in a JSON body. */
export function decodeAdminJsonKey(text: string, encoding: AdminEncoding | undefined): Key {
  return decodeAdminKey(utf8Of(text).toString('latin1'), encoding)
}
