import { withLineEnds } from '../model/line-ends.js'

/**
 * The clipboard cannot be trusted with line ends: a text field gives it LF, and Windows turns that
 * into CRLF. So the console remembers the true text of the last copy that was made in it.
 */
let lastCopied = ''

export function rememberCopy(text: string): void {
  lastCopied = text
}

/** The true text of a paste, or undefined if it was copied elsewhere. */
export const tryCopiedText = (pasted: string): string | undefined =>
  withLineEnds(pasted, '\n') === withLineEnds(lastCopied, '\n') ? lastCopied : undefined
