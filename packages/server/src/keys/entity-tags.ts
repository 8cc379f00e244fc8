import type { CordilleraError, Version } from '@cordillera/base'
import { badRequest } from '../problem.js'

/** An entity tag (RFC 9110, 8.8.3) such as `"7"` or `W/"7"`. Our tags are quoted versions. */
export type EntityTag = string

/** `*` matches any version. A list is never empty. */
export type TagField = '*' | readonly EntityTag[]

export function etagOf(version: Version): EntityTag {
  return `"${version}"`
}

/** Parses If-Match or If-None-Match. Skips empty list elements (RFC 9110, 5.6.1.2). */
export function parseTagField(header: string, field: string): TagField {
  if (field === '*') return '*'
  const tags: EntityTag[] = []
  let expectsTag = true
  for (let at = 0; at < field.length; ) {
    const char = field[at]
    if (char === ',') expectsTag = true
    if (char === ',' || char === ' ' || char === '\t') {
      at++
      continue
    }
    const end = expectsTag ? tagEnd(field, at) : -1
    if (end < 0) throw malformed(header)
    tags.push(field.slice(at, end))
    expectsTag = false
    at = end
  }
  if (tags.length === 0) throw malformed(header)
  return tags
}

/** RFC 9110, 13.1.1: weak tags never match. */
export function matchesStrongly(field: TagField, version: Version): boolean {
  return field === '*' || field.includes(etagOf(version))
}

/** RFC 9110, 13.1.2: a weak tag matches like a strong one. */
export function matchesWeakly(field: TagField, version: Version): boolean {
  return matchesStrongly(field, version) || (field !== '*' && field.includes(WEAK + etagOf(version)))
}

/** Returns undefined for a tag that this API cannot have issued. */
export function tryVersion(tag: EntityTag): Version | undefined {
  if (!/^"[1-9]\d{0,15}"$/.test(tag)) return undefined
  const version = Number(tag.slice(1, -1))
  return Number.isSafeInteger(version) ? version : undefined
}

export function isWeak(tag: EntityTag): boolean {
  return tag.startsWith(WEAK)
}

const WEAK = 'W/'

/** Returns the end of the tag at `at`, or -1 if no valid tag starts there. */
function tagEnd(field: string, at: number): number {
  const open = field.startsWith(WEAK, at) ? at + WEAK.length : at
  const close = field[open] === '"' ? field.indexOf('"', open + 1) : -1
  return close >= 0 && OPAQUE.test(field.slice(open + 1, close)) ? close + 1 : -1
}

const OPAQUE = /^[\x21\x23-\x7e\x80-\xff]*$/

function malformed(header: string): CordilleraError {
  return badRequest(`${header} must be * or a comma-separated list of versions in double quotes`)
}
