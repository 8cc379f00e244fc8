import { type Clock, every, type Logger, type NodeId, type Timer } from '@cordillera/base'
import type { RegisteredNode } from '@cordillera/cluster'
import { NodeRegistry } from '@cordillera/cluster'
import type { Router } from '@cordillera/router'
import type { PeerLinks, Transport } from '@cordillera/rpc'
import { type Calls, defineCall } from '@cordillera/rpc'
import type { NodeConfig } from '../config.js'
import { addressesOf, type FoundedIdentity } from './founding.js'
import { locationOf } from './founding-document.js'
import { membersSchema, type NodeAddress } from './join-messages.js'
import type { PeerFile } from './peer-file.js'
import { PeerFinder } from './peer-finder.js'

/**
 * Who the cluster's nodes are, and where they listen: the founding document, overruled by the registry, overruled by
 * what members themselves say.
 *
 * The registry alone is not enough: it is read and written through a quorum, which nodes that have moved cannot form
 * before they have met. So a node that misses another, or is not registered yet, asks at the addresses of `--join`, and tells its
 * peers, as soon as it meets them and again and again, where it is itself and where it knows others to be; their answer says the same.
 * Two nodes that both know a third find each other through it, whoever of them leads.
 */
export interface NodeMembershipDeps {
  readonly config: NodeConfig
  readonly identity: FoundedIdentity
  readonly router: Pick<Router, 'put' | 'scan'>
  readonly calls: Calls
  readonly links: Pick<PeerLinks, 'isUp' | 'setPeers'>
  readonly transport: Pick<Transport, 'ask'>
  readonly peerFile: Pick<PeerFile, 'keep'>
  /** What the book said at the start. */
  readonly remembered: readonly NodeAddress[]
  readonly clock: Clock
  readonly logger: Logger
}

const REGISTRY_MS = 10_000
/** How often others are asked while a node is missing. */
const FIND_MS = 2_000

/** Two nodes swap the addresses that they know. */
const EXCHANGE_ADDRESSES = defineCall({ name: 'exchange-addresses', request: membersSchema, reply: membersSchema })

export class NodeMembership {
  readonly #deps: NodeMembershipDeps
  readonly #registry: NodeRegistry
  readonly #finder: PeerFinder
  #timers: Timer[] = []
  #asked = 0
  #isRegistered = false
  #isClosed = false

  constructor(deps: NodeMembershipDeps) {
    const { config, identity, transport, logger, remembered } = deps
    const addresses = addressesOf(config)
    this.#deps = deps
    this.#finder = new PeerFinder({ transport, logger, identity, addresses, own: locationOf(config) })
    this.#finder.learn(remembered, () => {})
    this.#registry = new NodeRegistry(deps)
    deps.calls.handle(EXCHANGE_ADDRESSES, (places) => this.onPlaces(places))
  }

  /** Registers this node and begins to look for the others. Needs the links to be identified. */
  start(): void {
    const { identity, config, clock } = this.#deps
    const { nodeId, incarnation } = identity
    const { peerAddress, httpAddress, locality } = config
    this.#setPeers()
    this.#registry.register({ nodeId, incarnation, peerAddress, httpAddress, locality }, () => {
      this.#isRegistered = true
      this.#refresh()
    })
    this.#timers = [every(clock, REGISTRY_MS, () => this.#refresh()), every(clock, FIND_MS, () => this.#find())]
    this.#find()
  }

  /** Whether this start of the node is in the registry, durably: the others can find it. */
  get isRegistered(): boolean {
    return this.#isRegistered
  }

  /** The registry; where it has not been read, the founding document's nodes. By id. */
  registered(): RegisteredNode[] {
    const byId = new Map<NodeId, RegisteredNode>()
    for (const node of this.#deps.identity.document.nodes) byId.set(node.nodeId, node)
    for (const node of this.#registry.known()) byId.set(node.nodeId, node)
    return [...byId.values()].sort((a, b) => a.nodeId - b.nodeId)
  }

  /** Every node that has been heard of: also those that no registry that was read says anything of. */
  nodeIds(): NodeId[] {
    return [this.#deps.identity.nodeId, ...this.#addresses().keys()].sort((a, b) => a - b)
  }

  onLinkUp(node: NodeId): void {
    // One that has joined.
    if (this.registered().every(({ nodeId }) => nodeId !== node)) this.#refresh()
    // Either may know of nodes that the other has never heard of.
    this.#exchange(node)
  }

  /** A peer says where nodes listen, and is told the same. */
  onPlaces(places: readonly NodeAddress[]): NodeAddress[] {
    this.#finder.learn(places, () => this.#setPeers())
    return this.places()
  }

  /** Where this node is, and everybody that it knows of: as they say themselves, unless a later start is registered. */
  places(): NodeAddress[] {
    const places = new Map(this.#finder.places().map((place) => [place.nodeId, place]))
    for (const { nodeId, incarnation, peerAddress } of this.#registry.known()) {
      const reported = places.get(nodeId)
      if (reported === undefined || reported.incarnation < incarnation)
        places.set(nodeId, { nodeId, incarnation, peerAddress })
    }
    return [...places.values()]
  }

  close(): void {
    this.#isClosed = true
    this.#registry.close()
    for (const timer of this.#timers) timer.cancel()
  }

  #refresh(): void {
    this.#registry.refresh(() => {
      this.#setPeers()
      this.#keepPeers()
    })
  }

  /** So that they are found when this node starts again, whoever is gone by then. */
  #keepPeers(): void {
    const { peerFile, identity } = this.#deps
    if (!this.#isClosed) peerFile.keep(this.places().filter(({ nodeId }) => nodeId !== identity.nodeId))
  }

  /** Asks the addresses that were named, and one peer after the other. */
  #find(): void {
    const missing = this.#missing()
    // Somebody who has registered since the registry was read.
    const registered = new Set(this.registered().map(({ nodeId }) => nodeId))
    if (this.nodeIds().some((nodeId) => !registered.has(nodeId))) this.#refresh()
    // Who cannot be registered may not have heard of those who could do it.
    if (missing.length === 0 && this.#isRegistered) return
    const addresses = this.#addresses()
    void this.#finder.ask(new Map(missing.map((nodeId) => [nodeId, addresses.get(nodeId)!])), () => this.#setPeers())
    const peers = [...addresses.keys()].filter((nodeId) => !missing.includes(nodeId))
    if (peers.length > 0) this.#exchange(peers[this.#asked++ % peers.length]!)
  }

  #missing(): NodeId[] {
    return [...this.#addresses().keys()].filter((nodeId) => !this.#deps.links.isUp(nodeId))
  }

  #exchange(peer: NodeId): void {
    const { calls, logger } = this.#deps
    calls
      .ask(peer, EXCHANGE_ADDRESSES, this.places())
      .then((answer) => this.#finder.learn(answer, () => this.#setPeers()))
      .catch((error) => logger.debug('places-untold', { node: peer, error: String(error) }))
  }

  #setPeers(): void {
    if (!this.#isClosed) this.#deps.links.setPeers(this.#addresses())
  }

  /** Where the other nodes listen, as far as is known. */
  #addresses(): Map<NodeId, string> {
    const incarnations = new Map(this.#registry.known().map(({ nodeId, incarnation }) => [nodeId, incarnation]))
    const addresses = new Map<NodeId, string>()
    for (const { nodeId, peerAddress } of this.registered()) {
      if (nodeId === this.#deps.identity.nodeId) continue
      addresses.set(nodeId, this.#finder.addressOf(nodeId, peerAddress, incarnations.get(nodeId) ?? 0))
    }
    for (const { nodeId, peerAddress } of this.#finder.found()) {
      if (!addresses.has(nodeId)) addresses.set(nodeId, peerAddress)
    }
    return addresses
  }
}
