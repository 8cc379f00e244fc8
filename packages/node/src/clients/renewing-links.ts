import { hasCode, type NodeId } from '@cordillera/base'
import { Calls, type ClientToken, type PeerLinks } from '@cordillera/rpc'
import { LOG_IN } from './client-messages.js'

type Links = Pick<PeerLinks, 'call' | 'ask' | 'isUp'>

/**
 * Wraps a client's links. If a node no longer accepts the token, the client reads it again and logs
 * in on the same connection. The caller sees the refusal only if that fails too.
 */
export function renewingLinks(self: NodeId, links: Links, token: ClientToken): Links {
  const calls = new Calls(self, links)
  const logIn = async (node: NodeId): Promise<void> => {
    const shown = token.read()
    try {
      await calls.ask(node, LOG_IN, shown)
    } catch (error) {
      // Operations share requests, so this could fail one that began after the token was replaced.
      if (token.read() === shown) throw error
      await logIn(node)
    }
  }
  return {
    isUp: (node) => links.isUp(node),
    call: (node, request, onReply) =>
      links.call(node, request, (reply) => {
        if (reply?.kind !== 'refused' || reply.reason !== 'unauthenticated') return onReply(reply)
        const retry = (): void => onReply({ ...reply, reason: 'not-ready', leader: node })
        logIn(node).then(retry, (error) => (hasCode(error, 'UNAUTHENTICATED') ? onReply(reply) : retry()))
      }),
    ask: async (node, ...call) => {
      try {
        return await links.ask(node, ...call)
      } catch (error) {
        if (!hasCode(error, 'UNAUTHENTICATED')) throw error
        await logIn(node)
        return links.ask(node, ...call)
      }
    },
  }
}
