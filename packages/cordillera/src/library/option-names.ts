import { CordilleraError, copyError } from '@cordillera/base'
import { flagOf, startSettings } from '@cordillera/runtime'

export const MEMBER_OPTIONS = Object.keys(startSettings).filter((name) => name !== 'data' && name !== 'processes')

/**
 * The engine's messages name flags, such as `--tls-dir`. This puts the library's option in the place
 * of each. Quoted text stays as it is, because it is a whole command or the user's own input.
 */
export function withOptionNames(message: string): string {
  return message.replace(/"[^"]*"|(?<!\S)--[a-z-]+/g, (found) => {
    const option = MEMBER_OPTIONS.find((name) => flagOf(name) === found)
    return option === undefined ? found : `"${option}"`
  })
}

/** Applies {@link withOptionNames} to an error of the engine, and throws the result. */
export function throwWithOptionNames(error: unknown): never {
  if (!(error instanceof CordilleraError)) throw error
  const message = withOptionNames(error.message)
  throw message === error.message ? error : copyError(error, message)
}
