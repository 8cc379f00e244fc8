import type { Buffer } from 'node:buffer'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import type { RequestOptions } from 'node:https'
import { buffer } from 'node:stream/consumers'
import { CordilleraError, tlsMistake } from '@cordillera/base'
import { messageOf } from '@cordillera/runtime'
import { directRequest } from './direct-request.js'

export interface ApiRequest {
  /** Default: GET. Any other request counts as one that may change something. */
  readonly method?: string
  readonly signal?: AbortSignal
  /** Gives up if the node sends nothing for this long. Default: five minutes. */
  readonly silenceMs?: number
  readonly body?: Uint8Array
  readonly headers?: Readonly<Record<string, string>>
  /** Reads a successful answer as it arrives. The returned body is then empty. */
  readonly consume?: (response: IncomingMessage) => Promise<void>
}

/** An answer with any status. The caller decides which ones are errors. */
export interface ApiAnswer {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
}

/** Allows for a few lost packets. The kernel alone would try a dead address for minutes. */
const CONNECT_MS = 10_000
/** Longer than the slowest commands, such as a recovery, take to answer. */
const SILENCE_MS = 300_000

/**
 * Sends one request on its own connection. It avoids `fetch`, which accepts neither a CA nor a
 * client certificate. If no answer arrives, it rejects with:
 *
 * - `HANDSHAKE_REFUSED` if TLS is set up wrongly;
 * - `OUTCOME_UNKNOWN` if the node may have carried out a change;
 * - `UNAVAILABLE` otherwise.
 */
export async function sendRequest(
  url: string,
  { body, consume, silenceMs, ...options }: ApiRequest,
  tls?: RequestOptions,
): Promise<ApiAnswer> {
  const { origin, protocol } = new URL(url)
  const isTls = protocol === 'https:'
  const request = directRequest(url, { ...options, ...tls, timeout: CONNECT_MS })
  // Without keep-alive, the node closes the connection as soon as it refuses a request. While a
  // large body is still being sent, the caller would then see EPIPE instead of the refusal.
  request.setHeader('connection', 'keep-alive')
  let hasConnected = false
  request.on('timeout', () => request.destroy(new Error('timed out')))
  request.on('socket', (socket) =>
    socket.once(isTls ? 'secureConnect' : 'connect', () => {
      hasConnected = true
      socket.setTimeout(silenceMs ?? SILENCE_MS)
    }),
  )
  try {
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request.on('response', resolve).on('error', reject).end(body)
    })
    if (response.statusCode === 200) await consume?.(response)
    return { status: response.statusCode!, headers: response.headers, body: await buffer(response) }
  } catch (cause) {
    const error = cause as NodeJS.ErrnoException
    const mistake = hasConnected ? undefined : tlsMistake(error, request.socket ?? {})
    if (mistake !== undefined) {
      const details = tls === undefined ? { remedy: 'name the directory with ca.crt in --tls-dir' } : {}
      throw new CordilleraError('HANDSHAKE_REFUSED', { detail: `${origin}: ${mistake.detail}`, details, cause })
    }
    const reason = options.signal?.aborted ? 'timed out' : (error.code ?? messageOf(error))
    const detail = `no answer from ${origin} (${reason}); is a node running there?`
    const mayHaveEffect = hasConnected && (options.method ?? 'GET') !== 'GET'
    throw new CordilleraError(mayHaveEffect ? 'OUTCOME_UNKNOWN' : 'UNAVAILABLE', { detail, cause })
  } finally {
    request.destroy()
  }
}
