import type { IncomingMessage, ServerResponse } from 'node:http'
import { CordilleraError, type MemoryReservation, WRITE_BYTES_MAX } from '@cordillera/base'

/**
 * The `Cache-Control` of every answer but the console's files. Without one, a proxy may choose a
 * lifetime (RFC 9111), and then serves old values. Unlike `no-cache`, this keeps them off its disk.
 */
export const NO_STORE = 'no-store'

/** Closes `memory` once the answer is sent or its client has left. */
export function closingWith(res: ServerResponse, memory: MemoryReservation): MemoryReservation {
  if (res.destroyed || res.req.socket.destroyed) memory.close()
  else res.once('close', () => memory.close())
  return memory
}

/** Like `res.end`, but the socket's timeout sees the progress of a slow client, even with TLS. */
export function endInChunks(res: ServerResponse, body: Uint8Array | undefined): void {
  if (body === undefined || body.length <= WRITE_BYTES_MAX) res.end(body)
  else
    res.write(body.subarray(0, WRITE_BYTES_MAX), (error) => error ?? endInChunks(res, body.subarray(WRITE_BYTES_MAX)))
}

/**
 * A long request calls this between its steps, so that it stops once its client has left. A process
 * that exits sends only a FIN, which looks like a half-close, so a half-close counts as leaving.
 */
export function requireConnected({ socket }: IncomingMessage): void {
  if (!socket.destroyed && !socket.readableEnded) return
  const detail = 'the client has disconnected; keep both sides of the connection open until the answer comes'
  throw new CordilleraError('UNAVAILABLE', { detail })
}
