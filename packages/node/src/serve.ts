import { CordilleraError, type NodeId, unavailable } from '@cordillera/base'
import { NodeIdAllocator } from '@cordillera/placement'
import { defineRpc, type PeerHandlers, type RpcEndpoint, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { encodeWelcome, isGreeting, NEED_PROTOCOL, type Welcome } from './clients/client-messages.js'
import { ClientRequestHandler } from './clients/client-request-handler.js'
import { firstFreeIds } from './joining/bootstrap-document.js'
import type { NodeAssembly, NodeState } from './node-assembly.js'

/** Asks a peer not to hand leaderships back to the caller. A lost call only costs time. */
const DRAINING = defineRpc({ name: 'draining', request: v.null(), reply: schema.nothing })

/** Starts to serve other nodes, clients and joiners. */
export function serve(
  node: NodeAssembly,
  lifecycle: Pick<NodeState, 'fail'> & Pick<PeerHandlers, 'onLinkUp' | 'onLinkDown'>,
): void {
  const { rpc } = node
  const { config, platform, bootstrap, identity, protocol, links } = node.opened
  const { router, replicas } = node.data
  const { snapshots } = node.data.timestamps
  const { clock, transport, authenticator } = platform
  const { trustsClients = false } = config
  const loginOf = authenticator && ((client: NodeId) => transport.loginOf?.(client))
  rpc.handle(DRAINING, (_, from) => void replicas.leaderships.drainingNodes.add(from))
  rpc.handle(NEED_PROTOCOL, async ({ needed, feature }) => {
    if (needed > protocol.current && node.mayLag) throw unavailable('the node has not reached its cluster yet')
    await node.controlPlane.upgrades.need(needed, feature)
  })
  const welcome = (): Welcome => {
    const members = node.members.servingAddresses()
    const hears = members
      .filter(({ nodeId }) => links.isUp(nodeId))
      .map(({ nodeId }) => ({ nodeId, incarnation: links.incarnationOf(nodeId) }))
    return { clusterId: identity.clusterId, members, nodeId: identity.nodeId, hears }
  }
  const handlers: PeerHandlers = {
    onOneShot: async (body) => (isGreeting(body) ? encodeWelcome(welcome()) : bootstrap.onOneShot(body)),
    onRaft: (from, rangeId, message) => replicas.dispatcher.onRaft(from, rangeId, message),
    onRangeRequest: (_from, request, reply) => replicas.execute(request, reply),
    onSnapshot: (from, message) => replicas.dispatcher.onSnapshot(from, message),
    onRpc: rpc.onRpc,
    onLinkUp: (peer, incarnation) => lifecycle.onLinkUp(peer, incarnation),
    onLinkDown: (peer) => lifecycle.onLinkDown(peer),
    onNodeGone: (peer) => replicas.dispatcher.onNodeGone(peer),
    onOutdated: (by, detail) => lifecycle.fail(outdated(by, detail)),
    onFatal: (error) => lifecycle.fail(error),
  }
  links.attach(
    handlers,
    new ClientRequestHandler({
      rpc,
      replicas,
      router,
      snapshots,
      clock,
      protocol,
      welcome,
      lookUp: (key) => node.operations.finder.lookUp(key),
      trustsClients,
      loginOf,
      meter: node.health?.clientCallMeter,
    }),
  )
  const nodeIdAllocator = new NodeIdAllocator({ router, clock, first: firstFreeIds(identity.document).firstNodeId })
  bootstrap.admitWith((token) => nodeIdAllocator.admit(token))
}

export function announceDraining(rpc: RpcEndpoint, peer: NodeId): void {
  if (peer !== rpc.self) void rpc.tryCall(peer, DRAINING, null)
}

function outdated(by: NodeId, detail: string): CordilleraError {
  return new CordilleraError('DIRECTORY_INVALID', {
    detail: `node ${by} knows a later state of this node than the one in its data directory: ${detail}. An old copy was restored, the directory was copied, or the log was truncated. Empty the directory. If you have just repaired it, restart the other nodes instead, and then this one`,
  })
}
