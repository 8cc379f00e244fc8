import { isClientId, type LocalProtocolVersion, type NodeId, type Release } from '@cordillera/base'
import type { Router } from '@cordillera/router'
import { defineRpc, type PeerLinks, type RpcEndpoint, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { ClusterMembers } from '../tables/node-registry.js'
import type { NodeRelease } from './upgrade-rules.js'

export interface NodeReleaseLookupDeps {
  readonly rpc: RpcEndpoint
  readonly links: Pick<PeerLinks, 'releases'>
  readonly router: Pick<Router, 'descriptors'>
  readonly members: ClusterMembers
  readonly protocol: LocalProtocolVersion
}

/** The releases of running nodes and clients, by id. */
export type RunningReleases = ReadonlyMap<NodeId, Release>

const RELEASES = defineRpc({
  name: 'releases',
  request: v.null(),
  reply: v.array(v.tuple([schema.id, v.object({ name: v.string(), newest: schema.id })])),
})

/** Finds out who runs which release. A link knows that before the node has registered. */
export class NodeReleaseLookup {
  readonly #deps: NodeReleaseLookupDeps

  constructor(deps: NodeReleaseLookupDeps) {
    this.#deps = deps
    deps.rpc.handle(RELEASES, () => [...this.#linked()])
  }

  /** Asks the other nodes, because this one may lack a link that they have. */
  async fetchRunning(): Promise<RunningReleases> {
    const { rpc, members } = this.#deps
    const answers = await Promise.all(members.nodeIds().map((node) => rpc.tryCall(node, RELEASES, null)))
    return new Map(answers.flatMap((answer) => answer ?? []))
  }

  /** The nodes that run or hold a replica, sorted by id. Always includes this one. */
  nodes(heard: RunningReleases = new Map()): NodeRelease[] {
    const { router, members, protocol } = this.#deps
    const running = new Map([...heard, ...this.#linked()].filter(([id]) => !isClientId(id)))
    const registered = new Map(members.registered().map(({ nodeId, release }) => [nodeId, release]))
    const ids = new Set(running.keys())
    for (const { replicas } of router.descriptors()) for (const { nodeId } of replicas) ids.add(nodeId)
    // This name sorts before every real one.
    const unknown = { name: '(unknown)', newest: protocol.current }
    return [...ids]
      .sort((a, b) => a - b)
      .map((nodeId) => {
        const { name, newest } = running.get(nodeId) ?? registered.get(nodeId) ?? unknown
        return { nodeId, release: name, newest, isRunning: running.has(nodeId) }
      })
  }

  #linked(): RunningReleases {
    const { links, rpc, protocol } = this.#deps
    return links.releases().set(rpc.self, protocol.release)
  }
}

export function countClients(running: RunningReleases): { release: string; count: number }[] {
  const counts = new Map<string, number>()
  for (const [id, { name }] of running) if (isClientId(id)) counts.set(name, (counts.get(name) ?? 0) + 1)
  return [...counts.keys()].sort().map((release) => ({ release, count: counts.get(release)! }))
}
