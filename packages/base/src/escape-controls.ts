/** Control characters other than tab and line feed, line separators and bidirectional overrides. */
const CONTROL = /[^\P{Cc}\t\n]|[\u2028-\u202e\u2066-\u2069]/gu

/**
 * Writes each character that could control a terminal as `\uNNNN`. JSON needs this too, because
 * `JSON.stringify` leaves all of them above U+001F as they are. It still parses to the same value.
 */
export function escapeControls(text: string): string {
  return text.replace(CONTROL, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`)
}
