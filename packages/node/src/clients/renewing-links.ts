import { hasCode, type NodeId } from '@cordillera/base'
import { type ClientToken, type PeerLinks, RpcEndpoint } from '@cordillera/rpc'
import { LOG_IN } from './client-messages.js'

type Links = Pick<PeerLinks, 'sendRequest' | 'callRpc' | 'isUp'>

/**
 * Wraps a client's links. If a node no longer accepts the token, the client reads it again and logs
 * in on the same connection. The caller sees the refusal only if that fails too.
 */
export function renewingLinks(self: NodeId, links: Links, token: ClientToken): Links {
  const rpc = new RpcEndpoint(self, links)
  const logIn = async (node: NodeId): Promise<void> => {
    const shown = token.read()
    try {
      await rpc.call(node, LOG_IN, shown)
    } catch (error) {
      // Operations share requests, so this could fail one that began after the token was replaced.
      if (token.read() === shown) throw error
      await logIn(node)
    }
  }
  return {
    isUp: (node) => links.isUp(node),
    sendRequest: (node, request, onReply) =>
      links.sendRequest(node, request, (reply) => {
        if (reply?.kind !== 'refused' || reply.reason !== 'unauthenticated') return onReply(reply)
        const retry = (): void => onReply({ ...reply, reason: 'not-ready', leader: node })
        logIn(node).then(retry, (error) => (hasCode(error, 'UNAUTHENTICATED') ? onReply(reply) : retry()))
      }),
    callRpc: async (node, ...call) => {
      try {
        return await links.callRpc(node, ...call)
      } catch (error) {
        if (!hasCode(error, 'UNAUTHENTICATED')) throw error
        await logIn(node)
        return links.callRpc(node, ...call)
      }
    },
  }
}
