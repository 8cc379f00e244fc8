import type { NodeId } from '@cordillera/base'
import type { Replicas } from '@cordillera/replicas'
import type { PeerLinks, RangeCall, RangeRequest } from '@cordillera/rpc'

/**
 * Sends range requests to local replicas directly, and to remote ones over the links.
 *
 * An outgoing read carries the local replica's term, sampled after the read arrived. That may be
 * all the confirmation its leader needs. An outgoing write may carry a timestamp, or a confirmation
 * for the oracle (`replicas/src/piggybacked-timestamps.ts`).
 */
export function nodeRangeCall(
  self: NodeId,
  replicas: () => Pick<Replicas, 'execute' | 'replica' | 'piggybacked'>,
  links: Pick<PeerLinks, 'call' | 'isUp' | 'roundTripMs' | 'isBackedUp'>,
): RangeCall {
  const annotate = (node: NodeId, request: RangeRequest): RangeRequest => {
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
    roundTripMs: (node) => links.roundTripMs(node),
    isBackedUp: (node) => links.isBackedUp(node),
    send: (node, request, onReply) => {
      if (node !== self) return links.call(node, annotate(node, request), onReply)
      replicas().execute(request, onReply)
      return true
    },
  }
}
