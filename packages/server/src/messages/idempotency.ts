import { createHash } from 'node:crypto'
import { badRequest, type Key } from '@cordillera/base'
import { IDEMPOTENCY_KEY_CHARS_MAX, isIdempotencyKey, makeIdempotency } from '@cordillera/ranges'

/** Accepts `abc` and `"abc"` as the same key. The IETF draft asks for quotes (RFC 8941, 3.3.3). */
export function parseIdempotencyKey(field: string): string {
  const key = field.startsWith('"') ? tryUnquote(field) : field
  if (isIdempotencyKey(key)) return key
  throw badRequest(
    `Idempotency-Key must be 1 to ${IDEMPOTENCY_KEY_CHARS_MAX} visible ASCII characters, optionally quoted`,
  )
}

export interface FingerprintedRequest {
  readonly method: string
  /** In canonical form, without zero bytes. */
  readonly condition: string
  readonly body: Uint8Array
}

/** `key` includes its keyspace prefix. */
export function idempotencyOf(key: Key, idempotencyKey: string, request: FingerprintedRequest): Uint8Array {
  const fingerprint = createHash('sha256')
    .update(`${request.method}\x00${request.condition}\x00`, 'latin1')
    .update(request.body)
    .digest()
  return makeIdempotency((bytes) => createHash('sha256').update(bytes).digest(), key, idempotencyKey, fingerprint)
}

function tryUnquote(text: string): string | undefined {
  const content = /^"((?:[^"\\]|\\["\\])*)"$/.exec(text)?.[1]
  return content?.replace(/\\(["\\])/g, '$1')
}
