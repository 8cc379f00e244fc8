import { Buffer } from 'node:buffer'

/** The prefix lets secret scanners and the debug bundle recognize a token. */
export const TOKEN_PATTERN = /cordillera_[0-9a-f]{64}/

export function withoutTokens(text: string): string {
  return text.split(TOKEN_PATTERN).join('(token)')
}

/** Names a token in lists and commands. */
export function tokenIdOf(hash: string): string {
  return hash.slice(0, 12)
}

/** Returns the bearer token or the password of an `Authorization` header, or else `''`. */
export function tokenInHeader(authorization: string): string {
  const [, scheme = '', value = ''] = /^(bearer|basic) +(\S+)$/i.exec(authorization) ?? []
  if (scheme.toLowerCase() !== 'basic') return value
  const pair = Buffer.from(value, 'base64').toString('latin1')
  return pair.slice(pair.indexOf(':') + 1)
}
