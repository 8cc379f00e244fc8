import { createHash, randomBytes } from 'node:crypto'

/** The result must match `TOKEN_PATTERN`. */
export function newToken(): string {
  return `cordillera_${randomBytes(32).toString('hex')}`
}

/** A fast hash is enough, because nobody can guess 256 random bits. */
export function hashToken(token: string): string {
  return createHash('sha256').update(token).digest('hex')
}
