import { badRequest } from './errors.js'

/**
 * True for the years 2001 to 5138 in seconds. As milliseconds, these times lie between 1970 and
 * 1973, which nobody means. Smaller numbers, such as 1, are a common way to say "long ago".
 */
export function isInSeconds(time: unknown): boolean {
  return typeof time === 'number' && time >= 1e9 && time < 1e11
}

/** Throws BAD_REQUEST if a user has given seconds for a time in milliseconds since 1970. */
export function refuseSeconds(name: string, time: unknown): void {
  if (isInSeconds(time))
    throw badRequest(`${name} must be in milliseconds since 1970, but ${time} looks like seconds; multiply it by 1000`)
}
