import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import type { CordilleraError, LoopbackGuard } from '@cordillera/base'

/** Probes and scrapers usually run as users of their own, and these answers hold no data. */
const OPEN_TARGET = /^\/(?:livez|readyz|stopz|metrics)(?:\?|$)/

/** Returns PERMISSION_DENIED if another user of the machine asks for more than health or metrics. */
export function otherUserRefusal(
  { socket, method, url = '' }: IncomingMessage,
  guard: LoopbackGuard<Socket> | undefined,
): CordilleraError | undefined {
  const refusal = guard?.refusalOf(socket)
  if (refusal === undefined) return undefined
  return (method === 'GET' || method === 'HEAD') && OPEN_TARGET.test(url) ? undefined : refusal
}
