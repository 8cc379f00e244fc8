import type { NodeId } from '@cordillera/base'
import type { Replicas } from '@cordillera/replicas'
import type { PeerLinks, RangeCall, RangeRequest } from '@cordillera/rpc'

/**
 * A node's way to replicas: its own in this process, the others over the links.
 *
 * A read that leaves brings the term of this node's own replica of the range, as it is now, after the read has come: that may
 * be all that its leader needs to answer (`replicas/src/replica-reads.ts`). A write may bring its timestamp, or what saves its leader
 * a question for one (`replicas/src/piggybacked-timestamps.ts`).
 */
export function nodeRangeCall(
  self: NodeId,
  replicas: () => Pick<Replicas, 'execute' | 'replica' | 'piggybacked'>,
  links: Pick<PeerLinks, 'call' | 'isUp'>,
): RangeCall {
  const vouched = (node: NodeId, request: RangeRequest): RangeRequest => {
    if (request.kind === 'write') {
      const piggyback = links.isUp(node) ? replicas().piggybacked.onLeaving(node, request.count) : undefined
      if (piggyback === undefined) return request
      const { kind, rangeId, count, block } = request
      return { kind, rangeId, count, block, piggyback }
    }
    if (request.kind !== 'read' || request.at > 0) return request
    const replica = replicas().replica(request.rangeId)
    if (replica === undefined) return request
    return { asker: { replicaId: replica.replicaId, term: replica.core.term }, ...request }
  }
  return {
    self,
    isUp: (node) => links.isUp(node),
    send: (node, request, onReply) => {
      if (node !== self) return links.call(node, vouched(node, request), onReply)
      replicas().execute(request, onReply)
      return true
    },
  }
}
