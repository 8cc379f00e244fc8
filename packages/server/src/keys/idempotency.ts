import { Buffer } from 'node:buffer'
import { createHash } from 'node:crypto'
import { badRequest, type Key } from '@cordillera/base'

const HALF_BYTES = 16
/** Ample for a UUID with a prefix. Only a hash is stored, so the limit just bounds the input. */
const IDEMPOTENCY_KEY_CHARS_MAX = 255

/** Accepts `abc` and `"abc"` as the same key. The IETF draft asks for quotes (RFC 8941, 3.3.3). */
export function parseIdempotencyKey(field: string): string {
  const key = field.startsWith('"') ? tryUnquote(field) : field
  if (key !== undefined && key.length <= IDEMPOTENCY_KEY_CHARS_MAX && VISIBLE.test(key)) return key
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

/**
 * Returns a 16-byte operation id followed by a 16-byte request fingerprint. Both depend only on the
 * request, so a retry can go to any node. `key` includes its keyspace prefix.
 */
export function idempotencyOf(key: Key, idempotencyKey: string, request: FingerprintedRequest): Uint8Array {
  // The separator is unambiguous, because an idempotency key has no zero bytes.
  const id = createHash('sha256').update(`${key}\x00${idempotencyKey}`, 'latin1').digest()
  const fingerprint = createHash('sha256')
    .update(`${request.method}\x00${request.condition}\x00`, 'latin1')
    .update(request.body)
    .digest()
  return Buffer.concat([id.subarray(0, HALF_BYTES), fingerprint.subarray(0, HALF_BYTES)])
}

/** Gives each user their own operation ids, so that nobody gets or blocks another's answer. */
export function idempotencyForUser(idempotency: Uint8Array, user: string): Uint8Array {
  const id = createHash('sha256').update(idempotency.subarray(0, HALF_BYTES)).update(user).digest()
  return Buffer.concat([id.subarray(0, HALF_BYTES), idempotency.subarray(HALF_BYTES)])
}

function tryUnquote(text: string): string | undefined {
  const content = /^"((?:[^"\\]|\\["\\])*)"$/.exec(text)?.[1]
  return content?.replace(/\\(["\\])/g, '$1')
}

const VISIBLE = /^[\x21-\x7e]+$/
