import type { IncomingHttpHeaders } from 'node:http'
import { CordilleraError, type ErrorCode, errorKinds } from '@cordillera/base'
import { invalidConfig, loadClientTls, readToken } from '@cordillera/runtime'
import { keysForApi } from '../keys/key-arguments.js'
import { type ApiRequest, sendRequest } from './send-request.js'

export type { ApiRequest }

/** Calls the HTTP API, and turns error responses into a `CordilleraError` with the same code. */
export class ApiClient {
  readonly #endpoint: string
  readonly #tokenFile: string | undefined
  readonly tlsDir: string | undefined

  /** With `tlsDir`, the client uses HTTPS whatever the endpoint says. */
  constructor(endpoint: string, tlsDir?: string, tokenFile?: string) {
    this.#endpoint = tlsDir === undefined ? endpoint : endpoint.replace(/^http:/, 'https:')
    this.tlsDir = tlsDir
    this.#tokenFile = tokenFile
    if (tokenFile !== undefined && !this.#endpoint.startsWith('https:')) {
      throw invalidConfig('--token-file needs --tls-dir, so that the token is not sent in clear text')
    }
  }

  /** A client for the node at `host:port`. */
  at(address: string): ApiClient {
    return new ApiClient(`${new URL(this.#endpoint).protocol}//${address}`, this.tlsDir, this.#tokenFile)
  }

  /** `target` is an encoded path with its query. */
  async request(target: string, options: ApiRequest = {}): Promise<{ body: Uint8Array; headers: IncomingHttpHeaders }> {
    const tls = this.tlsDir === undefined ? undefined : await loadClientTls(this.tlsDir)
    const headers = { ...options.headers }
    if (this.#tokenFile !== undefined) headers.authorization = `Bearer ${readToken(this.#tokenFile)}`
    const answer = await sendRequest(this.#endpoint + target, { ...options, headers }, tls)
    if (answer.status < 300) return answer
    throw problemError(answer.status, answer.body)
  }

  async json<T>(target: string, options: ApiRequest = {}): Promise<T> {
    return JSON.parse(Buffer.from((await this.request(target, options)).body).toString('utf8'))
  }
}

export function jsonBody(body: object): { body: Uint8Array; headers: Record<string, string> } {
  return { body: Buffer.from(JSON.stringify(body), 'utf8'), headers: { 'content-type': 'application/json' } }
}

/** Adds advice to an error with this code. */
export async function withRemedy<T>(remedy: string, send: () => Promise<T>, code = 'OUTCOME_UNKNOWN'): Promise<T> {
  try {
    return await send()
  } catch (cause) {
    if (!(cause instanceof CordilleraError) || cause.code !== code) throw cause
    throw new CordilleraError(cause.code, { detail: cause.message, details: { remedy }, cause })
  }
}

type Query = Readonly<Record<string, string | boolean | undefined>>

export function queryOf(parameters: Query): string {
  const given = Object.entries(parameters).flatMap(([name, value]) => (value === undefined ? [] : [[name, `${value}`]]))
  return given.length === 0 ? '' : `?${new URLSearchParams(given as [string, string][])}`
}

/** A URL normalizes "." and ".." even if they are escaped, so these keys are sent as hex. */
export function keyTarget(
  text: string,
  {
    encoding: named,
    tuple,
    keyspace,
    hashed,
    ttlMs,
    expiresAt,
    maxStalenessMs,
    add,
    min,
    max,
    touch,
    while: until,
  }: Query,
): string {
  const options = { keyspace, hashed, ttlMs, expiresAt, maxStalenessMs, add, min, max, touch, while: until }
  const { keys, encoding } = keysForApi([text], { encoding: named, tuple })
  const key = keys[0]!
  if (encoding === undefined && (key === '.' || key === '..')) {
    return `/v1/kv/${Buffer.from(key).toString('hex')}${queryOf({ encoding: 'hex', ...options })}`
  }
  return `/v1/kv/${encodeURIComponent(key)}${queryOf({ encoding, ...options })}`
}

export function problemError(status: number, body: Uint8Array): CordilleraError {
  try {
    const problem = JSON.parse(Buffer.from(body).toString('utf8'))
    if (Object.hasOwn(errorKinds, problem.code)) {
      return new CordilleraError(problem.code as ErrorCode, { detail: String(problem.detail), details: problem })
    }
  } catch {
    // The body is not a problem document.
  }
  // The peer port answers anything but a WebSocket with "Upgrade Required".
  if (status === 426)
    return invalidConfig('this looks like a peer port; give --endpoint the HTTP port (7070 by default)')
  return new CordilleraError('INTERNAL', {
    detail: `status ${status} without a code; is this a Cordillera node?`,
    details: { status },
  })
}
