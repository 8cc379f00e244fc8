/**
 * Reads what a person has typed as a flag, a variable, a setting or a field of the console. It
 * throws an Error whose message completes "… must be", and shows a form that works.
 */
export type Parse<T> = (text: string) => T

export type ParsedField<T> =
  { readonly value: T; readonly problem?: undefined } | { readonly value?: undefined; readonly problem: string }

/** Returns the value, or a sentence that begins with `name` and says what to type instead. */
export function readField<T>(name: string, text: string, parse: Parse<T>): ParsedField<T> {
  try {
    return { value: parse(text) }
  } catch (error) {
    return { problem: `${name} must be ${(error as Error).message}, not "${text}"` }
  }
}

/** Takes any letter case, and returns the word as `words` spells it. */
export function oneOf<const T extends string>(words: readonly T[]): Parse<T> {
  return (text) => {
    const word = words.find((one) => one.toLowerCase() === text.trim().toLowerCase())
    if (word !== undefined) return word
    throw new Error(words.length === 1 ? words[0] : `one of ${words.join(', ')}`)
  }
}

export function listOf<T>(parse: Parse<T>): Parse<readonly T[]> {
  return (text) => text.split(',').map((part) => parse(part.trim()))
}

export function parseBoolean(text: string): boolean {
  if (/^(?:true|yes|on|1)$/i.test(text.trim())) return true
  if (/^(?:false|no|off|0)$/i.test(text.trim())) return false
  throw new Error('true or false')
}
