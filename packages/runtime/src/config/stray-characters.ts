import { existsSync } from 'node:fs'
import { invalidConfig } from '../errors.js'

/** The placeholders of paths in the help texts. */
const PATH_ARGUMENTS = ['DIR', 'FILE', 'LOCATION', 'SOURCE']
const NAMES: Readonly<Record<string, string>> = {
  '\r': 'carriage return',
  '\n': 'line feed',
  '\t': 'tab',
  ' ': 'space',
}

export function isPathArgument(argument = ''): boolean {
  return PATH_ARGUMENTS.includes(argument)
}

/**
 * A script or an environment file with CRLF line ends leaves a carriage return in its values, and a
 * space at the end of a line is as hard to see. Either would name another, empty directory. Such a
 * path is refused and not trimmed, because a directory of that very name may already hold data.
 *
 * `place` names the flag or variable. `argument` is its placeholder in the help text.
 */
export function refuseStrayCharacters(place: string, text: string, argument?: string): void {
  const isPath = isPathArgument(argument)
  const [stray] = (isPath ? /\p{Cc}|^\s|\s$/u : /\r$/).exec(text) ?? []
  if (stray === undefined) return
  const name = NAMES[stray] ?? `character U+${stray.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}`
  const remedy = stray === '\r' ? 'give the script or file that sets it LF line ends' : 'remove it'
  const rename =
    isPath && existsSync(text) ? 'this very path exists and may hold your data, so rename it first, then ' : ''
  throw invalidConfig(`${place} has a stray ${name} in ${JSON.stringify(text)}; ${rename}${remedy}`)
}
