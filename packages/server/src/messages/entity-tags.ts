import { badRequest, type Version } from '@cordillera/base'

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
  if (TAG_LIST.test(field)) return field.match(TAGS)!
  throw badRequest(`${header} must be * or a comma-separated list of versions in double quotes`)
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
const TAGS = /(?:W\/)?"[\x21\x23-\x7e\x80-\xff]*"/g
const TAG_LIST = new RegExp(`^[ \t,]*${TAGS.source}(?:[ \t]*,[ \t,]*${TAGS.source})*[ \t,]*$`)
