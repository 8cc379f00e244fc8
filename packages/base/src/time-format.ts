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
