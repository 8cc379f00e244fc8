import { CordilleraError } from '@cordillera/base'
import { TOKEN_PATTERN } from '@cordillera/ranges'
import type { ClientToken } from '@cordillera/rpc'
import { invalidConfig, messageOf } from '../errors.js'
import { readSettingsFile } from './settings-file.js'

/** A token lives in a file, so that it never shows in a process list and can be replaced. */
export class TokenFile implements ClientToken {
  // An import would add milliseconds to every `open()`.
  readonly sessionSecret = process.getBuiltinModule('node:crypto').randomBytes(16).toString('hex')
  readonly #path: string
  #token: string

  /** Throws `CONFIG_INVALID` unless the file holds a token. */
  constructor(path: string) {
    this.#path = path
    this.#token = readToken(path)
  }

  read(): string {
    try {
      this.#token = readToken(this.#path)
    } catch {
      // The file may be missing or empty while it is being replaced.
    }
    return this.#token
  }
}

export function readToken(path: string): string {
  if (TOKEN_PATTERN.test(path)) throw invalidConfig('pass the path of a file that holds the token, not the token')
  let text: string
  try {
    text = readSettingsFile(path).trim()
  } catch (cause) {
    const reason = cause instanceof CordilleraError ? messageOf(cause) : (cause as NodeJS.ErrnoException).code
    throw invalidConfig(`cannot read the token file ${path}: ${reason}`, cause)
  }
  if (/^[!-~]{1,256}$/.test(text)) return text
  throw invalidConfig(`${path} does not hold a token; write one to it with cordillera user token`)
}
