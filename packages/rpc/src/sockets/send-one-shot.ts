import { CordilleraError, unavailable } from '@cordillera/base'
import { type DialDeps, dial } from './dial.js'
import { Handshake, type HandshakeFailure } from './handshake.js'
import { ANONYMOUS_HELLO, decodeAnswer, encodeOneShot } from './hello.js'
import type { MessageSocket } from './message-socket.js'

interface OneShotRequest extends DialDeps {
  /** A valid `host:port`. */
  readonly address: string
  readonly body: Uint8Array
  readonly timeoutMs: number
  /** The transport calls these when it closes. The request adds itself while it is running. */
  readonly aborts: Set<() => void>
}

/**
 * Sends one request over a connection of its own. Rejects with the node's error, with
 * `HANDSHAKE_REFUSED`, with `UNAVAILABLE` if there is no answer in time, or with `CLOSED`.
 * The time includes the look-up. If that is too slow, a later request gets its answer.
 */
export function sendOneShot(request: OneShotRequest): Promise<Uint8Array> {
  const { address, body, timeoutMs, clock, aborts } = request
  return new Promise((resolve, reject) => {
    let isResolved = false
    const timer = clock.after(timeoutMs, () =>
      fail(isResolved ? unavailable(`no answer from ${address} in ${timeoutMs} ms`) : slowLookUp(address, timeoutMs)),
    )
    const abort = (): void => fail(new CordilleraError('CLOSED'))
    aborts.add(abort)
    // Cancels the current phase: dial, handshake or request.
    let cancel = dial(address, request, timeoutMs, {
      onResolved: () => {
        isResolved = true
      },
      onOpen: shakeHands,
      onFailed: (error, refusal) => {
        if (refusal === undefined) fail(unavailable(`${address} cannot be reached: ${error.message}`, error))
        else fail(handshakeError(address, { kind: 'refused-by-us', refusal }))
      },
    })

    function shakeHands(socket: MessageSocket): void {
      const handshake = new Handshake('dialler', socket, {
        clock,
        handshakeMs: timeoutMs,
        ownHello: () => ANONYMOUS_HELLO,
        decideHello: () => undefined,
        decideAdmission: () => undefined,
        onEstablished: () => send(socket),
        onFailed: (failure) => fail(handshakeError(address, failure)),
      })
      cancel = () => handshake.cancel()
    }

    function send(socket: MessageSocket): void {
      cancel = () => socket.terminate()
      socket.allow(Number.POSITIVE_INFINITY)
      socket.listen({
        onMessage: (message) => {
          socket.listen(undefined)
          try {
            resolve(decodeAnswer(message))
            finish()
          } catch (error) {
            fail(error)
          }
          socket.close()
        },
        onClose: () => fail(unavailable(`${address} closed the connection without an answer`)),
      })
      socket.send(encodeOneShot(body))
    }

    function fail(error: unknown): void {
      finish()
      reject(error)
      cancel()
    }

    function finish(): void {
      timer.cancel()
      aborts.delete(abort)
    }
  })
}

function handshakeError(address: string, failure: HandshakeFailure): CordilleraError {
  if (failure.kind === 'garbage') return unavailable(`${address} is not a Cordillera node: ${failure.detail}`)
  if (!('refusal' in failure)) return unavailable(`${address} did not complete the handshake`)
  const { reason, detail } = failure.refusal
  return new CordilleraError('HANDSHAKE_REFUSED', {
    detail: `${address}: ${detail}`,
    details: { reason, by: failure.kind === 'refused-by-us' ? 'us' : 'peer' },
  })
}

function slowLookUp(address: string, timeoutMs: number): CordilleraError {
  const detail = `${address}: the DNS look-up takes more than ${timeoutMs} ms`
  return new CordilleraError('UNAVAILABLE', { detail, details: { reason: 'slow-lookup' } })
}
