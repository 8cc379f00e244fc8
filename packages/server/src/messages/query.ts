import { badRequest, type Key } from '@cordillera/base'
import { decodePercent } from './key-codec.js'
import { quoteInput } from './problem.js'

/** Parses a query into byte strings, and refuses repeated names. As in forms, `+` is a space. */
export function parseQuery(query: string): Record<string, Key> {
  const values: Record<string, Key> = Object.create(null)
  if (query === '') return values
  for (const pair of query.split('&')) {
    if (pair === '') continue
    const equals = pair.indexOf('=')
    const name = decodeForm(equals < 0 ? pair : pair.slice(0, equals))
    if (name in values) throw badRequest(`the parameter ${quoteInput(name)} is given twice`)
    values[name] = equals < 0 ? '' : decodeForm(pair.slice(equals + 1))
  }
  return values
}

/** Drops the scheme and authority of an absolute target (RFC 9112, 3.2.2). */
export function splitTarget(target: string): { path: string; query: string } {
  let from = 0
  if (target.charCodeAt(0) !== SLASH) {
    const authority = target.indexOf('://')
    const slash = authority < 0 ? -1 : target.indexOf('/', authority + 3)
    if (slash > 0) from = slash
  }
  const mark = target.indexOf('?', from)
  return mark < 0
    ? { path: from === 0 ? target : target.slice(from), query: '' }
    : { path: target.slice(from, mark), query: target.slice(mark + 1) }
}

function decodeForm(text: string): Key {
  return decodePercent(text.includes('+') ? text.replaceAll('+', ' ') : text)
}

const SLASH = 0x2f
