import { CordilleraError } from '@cordillera/base'
import { FRAME_BYTES_MAX } from '../codec/record.js'
import type { TransportHandlers } from '../transport.js'
import { decodeOneShot, encodeAnswer, encodeFailure } from './hello.js'
import type { MessageSocket } from './message-socket.js'
import type { SocketDeps } from './options.js'

type OnOneShot = TransportHandlers['onOneShot']

/**
 * One-shot connections have few slots, so a silent one must lose its own. An answer still has time
 * to wait out an election.
 */
const TIMEOUT_MS = 10_000
/** Requests are small. With the default of 128 slots, they take 8 MiB at most. */
const REQUEST_BYTES_MAX = 64 * 1024

/** Serves one request, then closes the connection. */
export function serveOneShot(
  socket: MessageSocket,
  { clock, log }: SocketDeps,
  onOneShot: OnOneShot,
  onClose: () => void,
): void {
  const timer = clock.after(TIMEOUT_MS, () => socket.terminate())
  let hasRequest = false
  socket.allow(REQUEST_BYTES_MAX)
  socket.listen({
    onMessage: (message) => {
      if (hasRequest) {
        socket.terminate()
        return
      }
      hasRequest = true
      void answer(onOneShot, message).then((reply) => {
        socket.send(reply)
        socket.close()
      })
    },
    onClose: (error) => {
      timer.cancel()
      onClose()
      if (error !== undefined) log.warn('one-shot-garbage', socket.remoteHost, { error: error.message })
    },
  })
}

async function answer(onOneShot: OnOneShot, message: Uint8Array): Promise<Uint8Array> {
  try {
    const reply = encodeAnswer(await onOneShot(decodeOneShot(message)))
    if (reply.length > FRAME_BYTES_MAX) throw new CordilleraError('INTERNAL', { detail: 'the answer is too large' })
    return reply
  } catch (error) {
    return encodeFailure(error)
  }
}
