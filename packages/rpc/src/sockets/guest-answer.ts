import { CordilleraError } from '@cordillera/base'
import { FRAME_BYTES_MAX } from '../codec/record.js'
import type { TransportHandlers } from '../transport.js'
import { decodeQuestion, encodeAnswer, encodeFailure } from './hello.js'
import type { MessageSocket } from './message-socket.js'
import type { SocketDeps } from './options.js'

type OnGuest = TransportHandlers['onGuest']

/**
 * Guests have few slots, so a silent one must lose its own. An answer still has time to wait out an
 * election.
 */
const TIMEOUT_MS = 10_000
/** Questions are small. With the default of 128 guests, they take 8 MiB at most. */
const QUESTION_BYTES_MAX = 64 * 1024

/** Serves one request, then closes the connection. */
export function answerGuest(
  socket: MessageSocket,
  { clock, log }: SocketDeps,
  onGuest: OnGuest,
  onClose: () => void,
): void {
  const timer = clock.after(TIMEOUT_MS, () => socket.terminate())
  let isAsked = false
  socket.allow(QUESTION_BYTES_MAX)
  socket.listen({
    onMessage: (message) => {
      if (isAsked) {
        socket.terminate()
        return
      }
      isAsked = true
      void answer(onGuest, message).then((reply) => {
        socket.send(reply)
        socket.close()
      })
    },
    onClose: (error) => {
      timer.cancel()
      onClose()
      if (error !== undefined) log.warn('guest-garbage', socket.remoteHost, { error: error.message })
    },
  })
}

async function answer(onGuest: OnGuest, message: Uint8Array): Promise<Uint8Array> {
  try {
    const reply = encodeAnswer(await onGuest(decodeQuestion(message)))
    if (reply.length > FRAME_BYTES_MAX) throw new CordilleraError('INTERNAL', { detail: 'the answer is too large' })
    return reply
  } catch (error) {
    return encodeFailure(error)
  }
}
