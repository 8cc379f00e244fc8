import { CordilleraError } from '@cordillera/base'
import type { ClientHandlers, PeerHandlers } from '@cordillera/rpc'
import { isGreeting } from './clients/client-messages.js'

/** What a node does with what others say, once it has an identity. */
export interface LateHandlers extends Omit<PeerHandlers, 'onGuest'> {
  readonly clients: ClientHandlers
  /** For a client that knows this node's address alone. */
  welcome(): Uint8Array
}

/**
 * What links are made with while the node has no identity and there is nobody yet who could answer: guests alone come before that,
 * and those that join are `onJoining`'s.
 */
export function lateHandlers(
  late: { readonly handlers?: LateHandlers },
  onJoining: (body: Uint8Array) => Promise<Uint8Array>,
): { readonly handlers: PeerHandlers; readonly clients: ClientHandlers } {
  return {
    handlers: {
      onRaft: (from, rangeId, message) => late.handlers?.onRaft(from, rangeId, message),
      onRangeRequest: (from, request, reply) => late.handlers?.onRangeRequest(from, request, reply),
      onSnapshot: (from, message) => late.handlers?.onSnapshot(from, message),
      onAsk: async (from, method, body) => late.handlers?.onAsk(from, method, body),
      onLinkUp: (node, incarnation) => late.handlers?.onLinkUp(node, incarnation),
      onLinkDown: (node) => late.handlers?.onLinkDown(node),
      onNodeGone: (node) => late.handlers?.onNodeGone(node),
      onOutdated: (by, detail) => late.handlers?.onOutdated(by, detail),
      onGuest: async (body) => {
        if (!isGreeting(body)) return onJoining(body)
        if (late.handlers !== undefined) return late.handlers.welcome()
        throw new CordilleraError('UNAVAILABLE', { detail: 'the node does not belong to a cluster yet' })
      },
      onFatal: (error) => late.handlers?.onFatal(error),
    },
    clients: {
      onRangeRequest: (client, request, reply) => late.handlers?.clients.onRangeRequest(client, request, reply),
      onAsk: async (client, method, body) => late.handlers?.clients.onAsk(client, method, body),
    },
  }
}
