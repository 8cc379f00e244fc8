import type { Problem } from '@cordillera/api'
import { CONSOLE_TIMEOUT_MS } from '@cordillera/base'
import { type Params, withParams } from './browser.js'
import { createStore } from './store.js'

/** The server's own error. Without an answer, `code` is `NO_ANSWER` and `status` is 0. */
export class ApiRequestError extends Error {
  readonly code: string
  readonly status: number

  constructor({ code, status, detail }: { code: string; status: number; detail: string }) {
    super(detail)
    this.code = code
    this.status = status
  }
}

/** True if the request failed in a way that leaves open whether it took effect. */
export const isOutcomeUnknown = (error: unknown): boolean =>
  error instanceof ApiRequestError && ['OUTCOME_UNKNOWN', 'NO_ANSWER'].includes(error.code)

export interface RequestOptions {
  readonly method?: 'GET' | 'POST' | 'PUT' | 'DELETE'
  readonly params?: Params
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: BodyInit
  /** Replaces the timeout. */
  readonly signal?: AbortSignal
}

export const isDemo = createStore(false)

/** The token lives only as long as the tab. */
export const readToken = (): string | null => sessionStorage.getItem('token')

export function setToken(token: string | null): void {
  if (token === null) sessionStorage.removeItem('token')
  else sessionStorage.setItem('token', token)
}

/** Sends one request, and never retries it. Throws a {@link ApiRequestError}. */
export async function send(path: string, options: RequestOptions = {}): Promise<Response> {
  const { params, headers, signal = AbortSignal.timeout(CONSOLE_TIMEOUT_MS), ...rest } = options
  const token = readToken()
  const outcome = (options.method ?? 'GET') === 'GET' ? '' : '; the change may have taken effect'
  const response = await fetch(withParams(`..${path}`, params), {
    ...rest,
    signal,
    headers: { ...(token !== null && { Authorization: `Bearer ${token}` }), ...headers },
    // Otherwise the `Basic` challenge of a 401 would open the browser's own dialog.
    credentials: 'omit',
    cache: 'no-store',
  }).catch(() => {
    const cause = signal.aborted ? 'the node did not answer in time' : 'the node could not be reached'
    throw new ApiRequestError({ code: 'NO_ANSWER', status: 0, detail: cause + outcome })
  })
  if (response.headers.has('Cordillera-Demo')) isDemo.set(true)
  if (response.ok) return response
  // A proxy may answer with something other than a problem document.
  const problem: Partial<Problem> | null = await response.json().catch(() => null)
  const { status } = response
  throw new ApiRequestError({
    code: 'NO_ANSWER',
    detail: `the answer had status ${status}${status >= 500 ? outcome : ''}`,
    ...problem,
    status,
  })
}

export async function getJson<T>(
  path: string,
  params: Params = {},
  timeoutMs = CONSOLE_TIMEOUT_MS,
  cancel?: AbortSignal,
): Promise<T> {
  const signal = AbortSignal.any([AbortSignal.timeout(timeoutMs), ...(cancel ? [cancel] : [])])
  return (await send(path, { params, signal })).json()
}

export async function sendJson<T>(
  method: 'POST' | 'PUT' | 'DELETE',
  path: string,
  body: object = {},
  params: Params = {},
  timeoutMs = CONSOLE_TIMEOUT_MS,
): Promise<T> {
  const headers = { 'Content-Type': 'application/json' }
  const signal = AbortSignal.timeout(timeoutMs)
  return (await send(path, { method, params, headers, signal, body: JSON.stringify(body) })).json()
}
