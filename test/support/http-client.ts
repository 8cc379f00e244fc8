import { type Agent, type IncomingHttpHeaders, type OutgoingHttpHeaders, request } from 'node:http'
import { connect } from 'node:net'
import type { Problem } from '@cordillera/api'

/**
 * A raw HTTP client. Unlike `fetch`, it does not normalize the request target, and its errors show
 * whether the request may have arrived.
 */
export interface Answer {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
  /** The code of a problem+json body. */
  readonly code: string | undefined
}

export interface SendOptions {
  readonly method?: string
  readonly body?: string | Uint8Array
  readonly headers?: OutgoingHttpHeaders
  readonly agent?: Agent
  /** Aborting destroys the connection, even if the request was sent. */
  readonly signal?: AbortSignal
}

/** The connection was refused, so the request had no effect. */
export class NotSentError extends Error {}

/** `base` is `http://host:port`, or `https:` with an agent. `target` is the path and query. */
export function send(
  base: string,
  target: string,
  { method = 'GET', body, headers, agent, signal }: SendOptions = {},
): Promise<Answer> {
  const { protocol, hostname, port } = new URL(base)
  return new Promise((resolve, reject) => {
    const given = { ...(headers && { headers }), ...(agent && { agent }), ...(signal && { signal }) }
    const options = { protocol, hostname, port, path: target, method, ...given }
    const outgoing = request(options, (incoming) => {
      const chunks: Buffer[] = []
      incoming.on('data', (chunk: Buffer) => chunks.push(chunk))
      incoming.on('error', reject)
      incoming.on('end', () => {
        const whole = Buffer.concat(chunks)
        const { statusCode: status = 0, headers: received } = incoming
        resolve({ status, headers: received, body: whole, code: problemCode(received, whole) })
      })
    })
    outgoing.on('error', (error: NodeJS.ErrnoException) => {
      reject(error.code === 'ECONNREFUSED' ? new NotSentError(error.message) : error)
    })
    outgoing.end(body)
  })
}

/** Sends raw bytes and collects the response until the server closes the connection. */
export function exchange(address: string, bytes: string | Uint8Array): Promise<string> {
  const [host, port] = address.split(':')
  return new Promise((resolve) => {
    const socket = connect({ host: host!, port: Number(port) }, () => socket.write(bytes))
    let text = ''
    socket.on('data', (chunk) => {
      text += chunk.toString('latin1')
    })
    socket.on('error', () => {})
    socket.on('close', () => resolve(text))
  })
}

function problemCode(headers: IncomingHttpHeaders, body: Buffer): string | undefined {
  if (!headers['content-type']?.startsWith('application/problem+json') || body.length === 0) return undefined
  return (JSON.parse(body.toString('utf8')) as Problem).code
}

export async function put(base: string, key: string, value: string | Uint8Array): Promise<void> {
  const { status, body } = await send(base, `/v1/kv/${key}`, { method: 'PUT', body: value })
  if (status !== 204) throw new Error(`PUT ${key}: ${status} ${body}`)
}

/** Returns the value as text, or null if the key does not exist. */
export async function get(base: string, key: string): Promise<string | null> {
  const { status, body } = await send(base, `/v1/kv/${key}`)
  if (status === 404) return null
  if (status !== 200) throw new Error(`GET ${key}: ${status} ${body}`)
  return body.toString('utf8')
}
