import type { IncomingMessage } from 'node:http'
import type { RequestOptions } from 'node:https'
import { buffer } from 'node:stream/consumers'
import { CordilleraError, tlsMistake } from '@cordillera/base'
import { messageOf } from '@cordillera/runtime'

export interface ApiRequest {
  readonly method?: string
  readonly signal?: AbortSignal
  /** Gives up if the node sends nothing for this long. Default: five minutes. */
  readonly silenceMs?: number
  readonly body?: Uint8Array
  readonly headers?: Readonly<Record<string, string>>
  /** Reads a successful answer as it arrives. The returned body is then empty. */
  readonly consume?: (response: IncomingMessage) => Promise<void>
}

/** Allows for a few lost packets. The kernel alone would try a dead address for minutes. */
const CONNECT_MS = 10_000
/** Longer than the slowest commands, such as a recovery, take to answer. */
const SILENCE_MS = 300_000

/**
 * Sends one request on its own connection, and rejects with a coded error if no answer arrives.
 * It avoids `fetch`, which accepts neither a CA nor a client certificate.
 */
export async function sendRequest(
  url: string,
  { body, consume, silenceMs, ...options }: ApiRequest,
  tls?: RequestOptions,
) {
  const { origin, protocol } = new URL(url)
  const isTls = protocol === 'https:'
  // Only a command that needs these modules should wait for them to load.
  const client = isTls ? process.getBuiltinModule('node:https') : process.getBuiltinModule('node:http')
  const request = client.request(url, { ...options, ...tls, agent: false, timeout: CONNECT_MS })
  // Otherwise the node closes after an early refusal, and a large body would hide it behind EPIPE.
  request.setHeader('connection', 'keep-alive')
  let wasSent = false
  request.on('timeout', () => request.destroy(new Error('timed out')))
  request.on('socket', (socket) =>
    socket.once(isTls ? 'secureConnect' : 'connect', () => {
      wasSent = true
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
    const mistake = wasSent ? undefined : tlsMistake(error, request.socket ?? {})
    if (mistake !== undefined) {
      const details = tls === undefined ? { remedy: 'name the directory with ca.crt in --tls-dir' } : {}
      throw new CordilleraError('HANDSHAKE_REFUSED', { detail: `${origin}: ${mistake.detail}`, details, cause })
    }
    const reason = options.signal?.aborted ? 'timed out' : (error.code ?? messageOf(error))
    const detail = `no answer from ${origin} (${reason}); is a node running there?`
    throw new CordilleraError(wasSent && options.method !== undefined ? 'OUTCOME_UNKNOWN' : 'UNAVAILABLE', {
      detail,
      cause,
    })
  } finally {
    request.destroy()
  }
}
