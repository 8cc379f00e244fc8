// The linter allows `Date` in this file. Use it only to convert a given time, never as a clock.

/** Formats a `Clock.wallMs` time as ISO 8601 in UTC. */
export function isoTime(wallMs: number): string {
  return new Date(wallMs).toISOString()
}

/** Formats a `Clock.wallMs` time for the HTTP `Date` header (RFC 9110, 5.6.7). */
export function httpDate(wallMs: number): string {
  return new Date(wallMs).toUTCString()
}

export function dateOf(wallMs: number): Date {
  return new Date(wallMs)
}

const ZONED_TIME =
  /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d)(?::(\d\d)(?:[.,](\d{1,9}))?)? ?(?:Z|UTC|GMT|([+-]\d\d)(?::?(\d\d))?)$/i

/**
 * Reads a time as ISO 8601, psql, Python or `date +%z` print it, and drops what is finer than a
 * millisecond. The time must have its zone, because a guess could be off by hours. `Date.parse`
 * would guess, so it gets only the one form that ECMAScript defines.
 */
export function tryParseTime(text: string): number | undefined {
  const [, day, clock, seconds = '00', decimals = '', hours = '+00', minutes = '00'] =
    ZONED_TIME.exec(text.trim()) ?? []
  if (day === undefined) return undefined
  const wallMs = Date.parse(`${day}T${clock}:${seconds}.${decimals.padEnd(3, '0').slice(0, 3)}${hours}:${minutes}`)
  // `Date` turns February 30 into a day in March.
  return wallMs > 0 && new Date(day).toISOString().startsWith(day) ? wallMs : undefined
}

/** A `Parse` for a time with its zone, or for milliseconds since 1970. */
export function parseWallMs(text: string): number {
  const wallMs = /^\d{1,16}$/.test(text.trim()) ? Number(text) : tryParseTime(text)
  if (wallMs !== undefined) return wallMs
  throw new Error('a time with its zone, like 2030-12-22T03:09:30Z, or milliseconds since 1970')
}
