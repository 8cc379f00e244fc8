import { KEY_ESCAPE_RULE } from '@cordillera/base'
import { capitalize } from '../model/format.js'
import { Notice } from './basics.js'

/** Appears below a field whose key cannot be read. */
export function BadEscape() {
  return <Notice tone="neutral">{capitalize(KEY_ESCAPE_RULE)}.</Notice>
}
