import { Buffer } from 'node:buffer'
import type { Key } from '@cordillera/base'
import type { WriteGuard } from '@cordillera/ranges'
import type { AllowedHosts } from '../access/cross-site.js'
import { writeConditionsOf } from '../messages/conditions.js'
import { KV_PATH, type KvOptions, keyOfPath, parseKvOptions } from './kv-handler.js'

/**
 * A request that the fast path can serve:
 * - It is an HTTP/1.1 GET, PUT or DELETE with a valid key and query.
 * - It has one Host, at most one Authorization, and a body of declared length only if it is a PUT.
 * - Its other headers are well-formed, and mean nothing to `node:http` or to this server.
 *
 * RFC 9112 allows only one reading of such a request, so no two parsers can disagree about it.
 */
export interface PlainRequest {
  readonly method: 'GET' | 'PUT' | 'DELETE'
  readonly key: Key
  readonly query: PlainQuery
  readonly headers: PlainHeaders
  /** The position of the body in the chunk. The request ends at `end`. */
  readonly bodyAt: number
  readonly end: number
}

interface PlainQuery {
  readonly text: string
  readonly options: KvOptions
  readonly guard: WriteGuard | undefined
}

interface PlainHeaders {
  readonly text: string
  readonly host: string
  readonly authorization: string | undefined
  readonly bodyBytes: number | undefined
}

/** Ordinary heads are far smaller. Larger ones go to `node:http`, which enforces the limits. */
const HEAD_BYTES_MAX = 8 * 1024
/** Node.js reads this much at once. Larger bodies come in chunks, and go to `node:http`. */
const BODY_BYTES_MAX = 64 * 1024
const HEAD_END = Buffer.from('\r\n\r\n')

/**
 * Reads the request that begins at `at`. Returns undefined if it is not plain. `known` is the
 * previous request of the connection, whose query and headers are not parsed again.
 */
export function readPlainRequest(
  chunk: Buffer,
  at: number,
  known: PlainRequest | undefined,
  hosts: AllowedHosts,
): PlainRequest | 'incomplete' | undefined {
  const headEnd = chunk.indexOf(HEAD_END, at)
  if ((headEnd < 0 ? chunk.length : headEnd) - at > HEAD_BYTES_MAX) return undefined
  if (headEnd < 0) return beginsLikeRequest(chunk, at) ? 'incomplete' : undefined
  const head = chunk.toString('latin1', at, headEnd)
  const line = REQUEST_LINE.exec(head)
  if (line === null) return undefined
  const method = head[0] === 'G' ? 'GET' : head[0] === 'P' ? 'PUT' : 'DELETE'
  const headers = readHeaders(head.slice(line[0].length), known?.headers, hosts)
  if (headers === undefined) return undefined
  const { bodyBytes = method === 'PUT' ? Number.POSITIVE_INFINITY : 0 } = headers
  if (bodyBytes > (method === 'PUT' ? BODY_BYTES_MAX : 0)) return undefined
  const bodyAt = headEnd + HEAD_END.length
  const end = bodyAt + bodyBytes
  if (end > chunk.length) return 'incomplete'
  try {
    const text = line[2] ?? ''
    const query = known?.method === method && known.query.text === text ? known.query : readQuery(text, method)
    return query && { method, key: keyOfPath(line[1]!, query.options), query, headers, bodyAt, end }
  } catch {
    // `KvHandler` finds the same fault, and reports it.
    return undefined
  }
}

function beginsLikeRequest(chunk: Buffer, at: number): boolean {
  return BEGINNINGS.some((text) => text.startsWith(chunk.toString('latin1', at, at + text.length)))
}

function readQuery(text: string, method: PlainRequest['method']): PlainQuery | undefined {
  const options = parseKvOptions(text, method)
  return options.before === undefined ? { text, options, guard: writeConditionsOf({}, options)?.condition } : undefined
}

/** Tracing headers differ in every request, so this must be fast even without `known`. */
function readHeaders(text: string, known: PlainHeaders | undefined, hosts: AllowedHosts): PlainHeaders | undefined {
  if (text === known?.text) return known
  if (!HEADERS.test(text)) return undefined
  let host: string | undefined
  let authorization: string | undefined
  let bodyBytes: number | undefined
  MEANINGFUL.lastIndex = 0
  for (let found = MEANINGFUL.exec(text); found !== null; found = MEANINGFUL.exec(text)) {
    const name = found[1]!.toLowerCase()
    const value = found[2]!
    if (value.endsWith(' ')) return undefined
    if (name === 'host' && host === undefined) host = value
    else if (name === 'authorization' && authorization === undefined) authorization = value
    else if (name === 'content-length' && bodyBytes === undefined && LENGTH.test(value)) bodyBytes = Number(value)
    else if (name !== 'connection' || value.toLowerCase() !== 'keep-alive') return undefined
  }
  if (host === undefined || (host !== known?.host && !hosts.includes(host))) return undefined
  return { text, host, authorization, bodyBytes }
}

const BEGINNINGS = ['GET', 'PUT', 'DELETE'].map((method) => `${method} ${KV_PATH}`)
/** The key and the query are visible ASCII without `#`. */
const REQUEST_LINE = new RegExp(`^(?:GET|PUT|DELETE) ${KV_PATH}([!"$->@-~]+)(?:\\?([!"$-~]*))? HTTP/1\\.1`)
const HEADERS = /^(?:\r\n[\w-]+:[ -~]*){1,100}$/
/** Every header that can change how a key is served. A test checks that the server reads no other. */
const MEANINGFUL =
  /\r\n(host|authorization|(?:proxy-)?connection|content-(?:length|encoding|range)|transfer-encoding|expect|upgrade|range|if(?:-[\w-]*)?|idempotency-key|origin|sec-fetch-site): *(.*)/gi
const LENGTH = /^\d{1,7}$/
