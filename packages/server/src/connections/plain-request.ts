import type { Buffer } from 'node:buffer'
import { KV_PATH } from '../keys/kv-handler.js'
import type { AllowedHosts } from './cross-site.js'

/**
 * A request that the fast path can serve:
 * - It is an HTTP/1.1 GET or PUT of a key, without a query.
 * - It has one Host, one Content-Length if it is a PUT, and at most one Authorization.
 * - All its other headers are harmless.
 * - It arrived in one chunk, with nothing after it.
 *
 * RFC 9112 allows only one reading of such a request, so no two parsers can disagree about it.
 */
export interface PlainRequest {
  readonly method: 'GET' | 'PUT'
  readonly rawKey: string
  readonly bodyAt: number
  readonly headers: string
  readonly bodyBytes: number
}

const HEAD_BYTES_MAX = 8 * 1024
const METHOD_CHARS = 3
const TARGET_AT = METHOD_CHARS + 1
const VERSION = ' HTTP/1.1'

/** `known` is the previous request of the connection. Identical headers are not parsed again. */
export function readPlainRequest(
  chunk: Buffer,
  known: PlainRequest | undefined,
  hosts: AllowedHosts,
): PlainRequest | undefined {
  const text = chunk.toString('latin1', 0, Math.min(chunk.length, HEAD_BYTES_MAX))
  const isPut = text.startsWith('PUT ')
  if (!(isPut || text.startsWith('GET ')) || !text.startsWith(KV_PATH, TARGET_AT)) return undefined
  const lineEnd = text.indexOf('\r\n')
  const headEnd = text.indexOf('\r\n\r\n', lineEnd)
  const keyEnd = lineEnd - VERSION.length
  if (headEnd < 0 || !text.startsWith(VERSION, keyEnd)) return undefined
  const rawKey = text.slice(TARGET_AT + KV_PATH.length, keyEnd)
  if (!PLAIN_KEY.test(rawKey)) return undefined
  const method = isPut ? 'PUT' : 'GET'
  const headers = text.slice(lineEnd, headEnd)
  const isKnown = known !== undefined && known.headers === headers && known.method === method
  const bodyBytes = isKnown ? known.bodyBytes : plainBodyBytes(headers, method, hosts)
  const bodyAt = headEnd + 4
  return bodyAt + bodyBytes === chunk.length ? { method, rawKey, bodyAt, headers, bodyBytes } : undefined
}

export function authorizationOf({ headers }: PlainRequest): string | undefined {
  return /\r\nauthorization:(.*)/i.exec(headers)?.[1]?.trim()
}

/** Returns the length of the body, or NaN if the headers are not plain. */
function plainBodyBytes(headers: string, method: PlainRequest['method'], ownHosts: AllowedHosts): number {
  let hosts = 0
  let authorizations = 0
  let bodyBytes = method === 'PUT' ? Number.NaN : 0
  const lines = headers.split('\r\n')
  for (let i = 1; i < lines.length; i++) {
    const [, name, value] = HEADER.exec(lines[i]!) ?? []
    switch (name?.toLowerCase()) {
      case 'host':
        if (++hosts > 1 || !ownHosts.includes(value!)) return Number.NaN
        break
      case 'authorization':
        if (++authorizations > 1) return Number.NaN
        break
      case 'connection':
        if (value!.toLowerCase() !== 'keep-alive') return Number.NaN
        break
      case 'content-length':
        // The length is already set for a GET, or if this header is repeated.
        if (!Number.isNaN(bodyBytes) || !LENGTH.test(value!)) return Number.NaN
        bodyBytes = Number(value)
        break
      case 'accept':
      case 'accept-encoding':
      case 'accept-language':
      case 'content-type':
      // Sent by `fetch` in Node.js.
      case 'sec-fetch-mode':
      case 'user-agent':
        break
      default:
        return Number.NaN
    }
  }
  return hosts === 1 ? bodyBytes : Number.NaN
}

/** Visible ASCII except `#` and `?`. */
const PLAIN_KEY = /^[!"$->@-~]+$/
const HEADER = /^([A-Za-z-]+):[ \t]*([!-~](?:[ -~]*[!-~])?)[ \t]*$/
const LENGTH = /^\d{1,7}$/
