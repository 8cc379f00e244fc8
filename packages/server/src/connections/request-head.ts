import { Buffer } from 'node:buffer'
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { badRequest, CordilleraError } from '@cordillera/base'
import { KEY_BYTES_MAX } from '@cordillera/ranges'
import type { ConnectionError } from 'fastify'
import { type AllowedHosts, crossSiteRefusal } from '../access/cross-site.js'
import { HEADERS_MAX } from '../limits.js'
import { closeWithProblem } from '../messages/problem.js'
import { incompleteRequest } from '../messages/request-body.js'

/** Returns BAD_REQUEST for headers that no route accepts. */
export function headRefusal(req: IncomingMessage, hosts: AllowedHosts): CordilleraError | undefined {
  if (req.rawHeaders.length > 2 * HEADERS_MAX) return badRequest(`a request can have at most ${HEADERS_MAX} headers`)
  const coding = req.headers['transfer-encoding']
  if (coding !== undefined && coding.toLowerCase() !== 'chunked') {
    return badRequest('the only supported transfer coding is chunked')
  }
  const encoding = req.headers['content-encoding']
  if (encoding && encoding.toLowerCase() !== 'identity') return badRequest('content codings are not supported')
  const hostCount = countOf(req.rawHeaders, 'host')
  if (hostCount === 0 && req.httpVersionMinor !== 0) return badRequest('the Host header is missing')
  if (hostCount > 1) return badRequest('a request must have only one Host header')
  if (req.headers.authorization !== undefined && countOf(req.rawHeaders, 'authorization') > 1) {
    return badRequest('a request must have only one Authorization header')
  }
  return crossSiteRefusal(req, hosts)
}

function countOf(rawHeaders: readonly string[], name: string): number {
  let count = 0
  for (let i = 0; i < rawHeaders.length; i += 2) {
    const header = rawHeaders[i]!
    if (header.length === name.length && header.toLowerCase() === name) count++
  }
  return count
}

/** `node:http` keeps the unfinished response and the latest request on their socket. */
interface HttpSocket extends Socket {
  readonly _httpMessage?: ServerResponse | null
  readonly parser?: { readonly incoming: IncomingMessage | null } | null
}

/**
 * Handles errors of the `node:http` parser. If an earlier request is still running, its answer is
 * sent instead, because the client would mistake the error for that answer.
 */
export function answerUnparsable(error: ConnectionError, socket: Socket): void {
  if (error.code === 'ECONNRESET' || !socket.writable) {
    socket.destroy()
    return
  }
  const { _httpMessage: current, parser } = socket as HttpSocket
  if (current?.headersSent) {
    socket.destroy()
  } else if (current?.req.complete) {
    current.shouldKeepAlive = false
    current.once('finish', () => socket.destroySoon())
  } else if (!current && parser?.incoming?.complete === false) {
    // This request was answered before its body broke off.
    socket.destroySoon()
  } else {
    closeWithProblem(socket, unparsable(error))
  }
}

export function lateRequest(): CordilleraError {
  return badRequest('the request did not arrive in time; nothing was written')
}

function unparsable(error: ConnectionError): CordilleraError {
  switch (error.code as string) {
    case 'HPE_HEADER_OVERFLOW':
      return isLongLine(error.rawPacket)
        ? new CordilleraError('KEY_TOO_LARGE', { detail: 'the request line is too long' })
        : badRequest('the request line and the headers are too long')
    case 'HPE_INVALID_EOF_STATE':
      return incompleteRequest()
    case 'ERR_HTTP_REQUEST_TIMEOUT':
      return lateRequest()
    default:
      return badRequest('this is not an HTTP/1.1 request')
  }
}

/** Whether the first line of the packet is longer than any valid key could make it. */
function isLongLine(packet: unknown): boolean {
  const end = Buffer.isBuffer(packet) ? packet.indexOf('\n') : 0
  return end < 0 || end > 4 * KEY_BYTES_MAX
}
