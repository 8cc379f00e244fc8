import { escapeControls, keyToText, showKey } from '@cordillera/base'
import type { CommandIo } from '../command-context.js'

/**
 * Every command prints through this, so that no key, value, name or error can control the reader's
 * terminal. Text is always escaped. Bytes are a stored value, which a pipe or file gets unchanged.
 */
export function escapingIo(io: CommandIo): CommandIo {
  return {
    ...io,
    out(content) {
      if (typeof content === 'string') io.out(escapeControls(content))
      else io.out(io.isOutTerminal ? showValue(content) : content)
    },
    err: (text) => io.err(escapeControls(text)),
  }
}

function showValue(value: Uint8Array): string {
  const bytes = Buffer.from(value).toString('latin1')
  return escapeControls(keyToText(bytes) ?? showKey(bytes))
}
