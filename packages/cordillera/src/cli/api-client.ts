import { CordilleraError, type ErrorCode, errorKinds } from '@cordillera/base'
import { causeChain, messageOf } from '../errors.js'

/** Calls the HTTP API, and turns error responses into a `CordilleraError` with the same code. */
export class ApiClient {
  readonly #endpoint: string

  constructor(endpoint: string) {
    this.#endpoint = endpoint
  }

  /** A client for the node at `host:port`. */
  at(address: string): ApiClient {
    return new ApiClient(`${new URL(this.#endpoint).protocol}//${address}`)
  }

  /** `target` is an encoded path with its query. */
  async request(target: string, options: ApiRequest = {}): Promise<{ body: Uint8Array; etag: string }> {
    let response: Response
    let body: Uint8Array
    try {
      response = await fetch(this.#endpoint + target, { ...options, redirect: 'error' } as RequestInit)
      body = new Uint8Array(await response.arrayBuffer())
    } catch (cause) {
      const reason = reasonOf(cause)
      const hadNoEffect = options.method === undefined || NEVER_SENT.has(reason)
      const detail = `no answer from ${this.#endpoint} (${reason}); is a node running there?`
      throw new CordilleraError(hadNoEffect ? 'UNAVAILABLE' : 'OUTCOME_UNKNOWN', { detail, cause })
    }
    if (response.ok) return { body, etag: response.headers.get('etag') ?? '' }
    throw problemError(response.status, body)
  }

  async json<T>(target: string, options: ApiRequest = {}): Promise<JsonResponse<T>> {
    const text = Buffer.from((await this.request(target, options)).body).toString('utf8')
    return { value: JSON.parse(text) as T, text }
  }
}

/** Failures of `fetch` that prove that the request was never sent. */
const NEVER_SENT = new Set([
  'ECONNREFUSED',
  'ENOTFOUND',
  'EAI_AGAIN',
  'EHOSTUNREACH',
  'UND_ERR_CONNECT_TIMEOUT',
  'bad port',
])

export interface ApiRequest {
  readonly method?: string
  readonly signal?: AbortSignal
  readonly body?: Uint8Array
  readonly headers?: Readonly<Record<string, string>>
}

export interface JsonResponse<T> {
  readonly value: T
  readonly text: string
}

export function jsonBody(body: object): { body: Uint8Array; headers: Record<string, string> } {
  return { body: Buffer.from(JSON.stringify(body), 'utf8'), headers: { 'content-type': 'application/json' } }
}

/** Adds advice to an `OUTCOME_UNKNOWN` error. */
export async function withRemedy<T>(remedy: string, send: () => Promise<T>): Promise<T> {
  try {
    return await send()
  } catch (cause) {
    if (!(cause instanceof CordilleraError) || cause.code !== 'OUTCOME_UNKNOWN') throw cause
    throw new CordilleraError('OUTCOME_UNKNOWN', { detail: cause.message, details: { remedy }, cause })
  }
}

type Query = Readonly<Record<string, string | boolean | undefined>>

export function queryOf(parameters: Query): string {
  const given = Object.entries(parameters).flatMap(([name, value]) => (value === undefined ? [] : [[name, `${value}`]]))
  return given.length === 0 ? '' : `?${new URLSearchParams(given as [string, string][])}`
}

/** `fetch` normalizes "." and ".." even if they are escaped, so these keys are sent as hex. */
export function keyTarget(key: string, { encoding, keyspace, spread, ttlMs }: Query): string {
  if (encoding === undefined && (key === '.' || key === '..')) {
    return `/v1/kv/${Buffer.from(key).toString('hex')}${queryOf({ encoding: 'hex', keyspace, spread, ttlMs })}`
  }
  return `/v1/kv/${encodeURIComponent(key)}${queryOf({ encoding, keyspace, spread, ttlMs })}`
}

function problemError(status: number, body: Uint8Array): CordilleraError {
  try {
    const problem = JSON.parse(Buffer.from(body).toString('utf8'))
    if (Object.hasOwn(errorKinds, problem.code)) {
      return new CordilleraError(problem.code as ErrorCode, { detail: String(problem.detail), details: problem })
    }
  } catch {
    // The body is not a problem document.
  }
  return new CordilleraError('INTERNAL', { detail: `status ${status} without a code; is this a Cordillera node?` })
}

/** Returns the first error code in the chain of causes, or else the innermost message. */
function reasonOf(error: unknown): string {
  const chain = causeChain(error)
  return chain.find(({ code }) => typeof code === 'string')?.code ?? messageOf(chain.at(-1) ?? error)
}
