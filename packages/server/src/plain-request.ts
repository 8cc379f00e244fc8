import type { Buffer } from 'node:buffer'
import type { OwnHosts } from './cross-site.js'
import { KV_PATH } from './kv-path.js'

/**
 * Recognizes one whole, plain request for a key in what a connection has brought; anything else is none.
 *
 * Plain is: GET or PUT of a key without a query, HTTP/1.1, one Host, nothing but headers that make no difference here, a
 * Content-Length for a PUT, and the whole of it, with nothing behind it, in one piece. There is one way to read such a
 * request (RFC 9112): no chunked body, no second length, no folded line, no bare line end.
 */
export interface PlainRequest {
  readonly method: 'GET' | 'PUT'
  /** As sent, not decoded. */
  readonly rawKey: string
  /** Where the body begins; it goes on to the end. */
  readonly bodyAt: number
  /** From the end of the request line to the empty line. */
  readonly headers: string
  readonly bodyBytes: number
}

const HEAD_BYTES_MAX = 8 * 1024
const METHOD_CHARS = 3
const TARGET_AT = METHOD_CHARS + 1
const VERSION = ' HTTP/1.1'

/** `known`: an earlier request of the connection. Clients say the same headers again and again; they are read once. */
export function readPlainRequest(
  chunk: Buffer,
  known: PlainRequest | undefined,
  hosts: OwnHosts,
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

/** NaN: there is something that has to be looked at. */
function plainBodyBytes(headers: string, method: PlainRequest['method'], ownHosts: OwnHosts): number {
  let hosts = 0
  let bodyBytes = method === 'PUT' ? Number.NaN : 0
  const lines = headers.split('\r\n')
  for (let i = 1; i < lines.length; i++) {
    const [, name, value] = HEADER.exec(lines[i]!) ?? []
    switch (name?.toLowerCase()) {
      case 'host':
        if (++hosts > 1 || !ownHosts.includes(value!)) return Number.NaN
        break
      case 'connection':
        if (value!.toLowerCase() !== 'keep-alive') return Number.NaN
        break
      case 'content-length':
        // A second one finds a number.
        if (!Number.isNaN(bodyBytes) || !LENGTH.test(value!)) return Number.NaN
        bodyBytes = Number(value)
        break
      case 'accept':
      case 'accept-encoding':
      case 'accept-language':
      case 'content-type':
      // Of `fetch` in Node.js.
      case 'sec-fetch-mode':
      case 'user-agent':
        break
      default:
        return Number.NaN
    }
  }
  return hosts === 1 ? bodyBytes : Number.NaN
}

/** No query, no fragment, nothing that is not ASCII. */
const PLAIN_KEY = /^[!"$->@-~]+$/
const HEADER = /^([A-Za-z-]+):[ \t]*([!-~](?:[ -~]*[!-~])?)[ \t]*$/
const LENGTH = /^\d{1,7}$/
