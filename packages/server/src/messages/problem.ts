import { Buffer } from 'node:buffer'
import { type ServerResponse, STATUS_CODES } from 'node:http'
import type { Socket } from 'node:net'
import type { Problem } from '@cordillera/api'
import { CordilleraError, errorKinds, type Logger } from '@cordillera/base'
import { RETRY_AFTER_MS } from '../limits.js'
import { discardBody } from './request-body.js'
import { NO_STORE } from './response.js'

/** Every error leaves the server through this file, as a problem document (RFC 9457). */

export const PROBLEM_TYPE = 'application/problem+json'

/** Quotes a client's input for an error message, and truncates it. */
export function quoteInput(value: unknown): string {
  const json = JSON.stringify(value)
  return json.length <= SHOWN_CHARS_MAX ? json : `${json.slice(0, SHOWN_CHARS_MAX)}…`
}

/** Enough to recognize the input, without sending a large body back. */
const SHOWN_CHARS_MAX = 100

/** An error without a code is a bug. It is logged, and the client sees only INTERNAL. */
export function clientError(error: unknown, logger: Logger): CordilleraError {
  if (error instanceof CordilleraError) return error
  logger.error('request-failed', { error })
  return new CordilleraError('INTERNAL', { cause: error })
}

export function problemOf({ code, message, retry, details }: CordilleraError): Problem {
  const { status, title } = errorKinds[code]
  const mismatch = details?.mismatch as Problem['mismatch']
  const counter = details?.counter as Problem['counter']
  const lock = code === 'LOCK_HELD' ? (details as Pick<Problem, 'holder' | 'token'>) : undefined
  const type = `urn:cordillera:problem:${code.toLowerCase().replaceAll('_', '-')}`
  return {
    type,
    title,
    status,
    detail: message,
    code,
    retry,
    ...(mismatch && { mismatch }),
    ...(counter && { counter }),
    ...lock,
  }
}

/** Does nothing if the answer has begun. `extraHeaders` alternates names and values. */
export function sendProblem(res: ServerResponse, problem: Problem, extraHeaders: readonly string[] = []): void {
  if (res.headersSent || res.destroyed) return
  discardBody(res.req)
  if (problem.status === 401) res.shouldKeepAlive = false
  const body = Buffer.from(JSON.stringify(problem))
  res.writeHead(problem.status, headersOf(problem, body).concat(extraHeaders)).end(body)
}

/** An answer for a bare socket, in latin1. The head lacks its last headers and the empty line. */
export interface RawAnswer<Body = string> {
  readonly status: number
  readonly head: string
  readonly body: Body
}

export function rawProblem(problem: Problem): RawAnswer {
  const body = Buffer.from(JSON.stringify(problem))
  const headers = headersOf(problem, body)
  let head = `HTTP/1.1 ${problem.status} ${STATUS_CODES[problem.status]}\r\n`
  for (let i = 0; i < headers.length; i += 2) head += `${headers[i]}: ${headers[i + 1]}\r\n`
  return { status: problem.status, head, body: body.toString('latin1') }
}

export function closeWithProblem(socket: Socket, error: CordilleraError): void {
  if (!socket.writable) return
  const { head, body } = rawProblem(problemOf(error))
  socket.end(`${head}Connection: close\r\n\r\n${body}`, 'latin1', () => socket.destroySoon())
}

function headersOf({ status }: Problem, body: Buffer): string[] {
  const headers = ['Content-Type', PROBLEM_TYPE, 'X-Content-Type-Options', 'nosniff']
  headers.push('Cache-Control', NO_STORE, 'Content-Length', String(body.length))
  if (status === 429 || status === 503) headers.push('Retry-After', String(RETRY_AFTER_MS / 1_000))
  // `Basic` makes a browser ask for the token as a password.
  if (status === 401)
    for (const scheme of ['Bearer', 'Basic']) headers.push('WWW-Authenticate', `${scheme} realm="cordillera"`)
  return headers
}
