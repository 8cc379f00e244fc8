import {
  type Clock,
  conflict,
  every,
  type IdleTimers,
  ignoreCoded,
  type Logger,
  type NodeId,
  type Timer,
} from '@cordillera/base'
import { machineOf, NodeRegistry, pairDiversity, parseLocality, type RegisteredNode } from '@cordillera/placement'
import type { Router } from '@cordillera/router'
import { defineRpc, type PeerLinks, type RpcEndpoint, schema, type Transport } from '@cordillera/rpc'
import * as v from 'valibot'
import { isStandalone, type NodeConfig } from '../config.js'
import { locationOf } from './bootstrap-document.js'
import { addressesOf, type MemberIdentity } from './cluster-bootstrap.js'
import { membersSchema, type NodeAddress } from './join-messages.js'
import type { PeerAddressFile } from './peer-address-file.js'
import { PeerFinder } from './peer-finder.js'

export interface NodeMembershipDeps {
  readonly config: NodeConfig
  readonly identity: MemberIdentity
  readonly router: Pick<Router, 'put' | 'scan'>
  readonly rpc: RpcEndpoint
  readonly links: Pick<PeerLinks, 'isUp' | 'setPeers'>
  readonly transport: Pick<Transport, 'sendOneShot'>
  readonly peerFile: Pick<PeerAddressFile, 'save'>
  /** The contents of the peer file at startup. */
  readonly remembered: readonly NodeAddress[]
  /** From the placement driver. It is empty until the first heartbeat is answered. */
  readonly decommissioned: () => readonly NodeId[]
  readonly clock: Clock
  readonly idleTimers: IdleTimers
  readonly logger: Logger
}

/** Every node scans the system range for this, and addresses rarely change. */
const REGISTRY_MS = 10_000
/**
 * `BOOTSTRAP_LISTEN_MS` must span two of these probes, or a bootstrap node could miss its cluster.
 */
const FIND_MS = 2_000
/** Nodes that start together need a few seconds to find each other. */
const FIRST_WARNING_MS = 5_000
/** The search fails every `FIND_MS` during an outage, which would flood the log. */
const WARNING_MS = 60_000
/** Ends before the caller of `RELOAD_REGISTRY` gives up. */
const RELOAD_MS = 1_500
const SIBLING_DISTANCE = -1

const EXCHANGE_ADDRESSES = defineRpc({ name: 'exchange-addresses', request: membersSchema, reply: membersSchema })
/** A node that misses this call reads the registry within `REGISTRY_MS` anyway. */
const RELOAD_REGISTRY = defineRpc({ name: 'reload-registry', request: v.null(), reply: schema.nothing })

/**
 * Tracks the cluster's nodes and their addresses, from the bootstrap document, the registry and
 * gossip.
 *
 * The registry alone is not enough: it needs a quorum, and nodes that have moved cannot form one
 * until they find each other. So nodes exchange addresses when they connect, and keep searching
 * while a peer is missing. Any two nodes that know a third find each other through it.
 */
export class NodeMembership {
  readonly #deps: NodeMembershipDeps
  readonly #registry: NodeRegistry
  readonly #finder: PeerFinder
  #distances = new Map<NodeId, number>()
  #machines = new Map<NodeId, NodeId>()
  #nodeIds: readonly NodeId[] | undefined
  #timers: Timer[] = []
  #nextPeer = 0
  #warnAtMs = 0
  #isRegistered = false
  #isClosed = false

  constructor(deps: NodeMembershipDeps) {
    const { config, identity, transport, logger, remembered } = deps
    const addresses = addressesOf(config)
    this.#deps = deps
    this.#finder = new PeerFinder({ transport, logger, identity, addresses, own: locationOf(config) })
    this.#finder.learn(remembered, () => {})
    this.#registry = new NodeRegistry(deps)
    deps.rpc.handle(EXCHANGE_ADDRESSES, (memberAddresses) => this.onGossip(memberAddresses))
    deps.rpc.handle(RELOAD_REGISTRY, () => this.reload(deps.clock.now() + RELOAD_MS))
  }

  /** Registers this node and starts to search for peers. Call `links.identify` first. */
  start(): void {
    const { config, clock, idleTimers } = this.#deps
    this.#warnAtMs = clock.now() + FIRST_WARNING_MS
    this.#setPeers()
    // A standalone node has no address to announce. It registers when it starts as a member.
    if (isStandalone(config)) this.#isRegistered = true
    else this.#register()
    // A node in idle mode has no peers to look for.
    const whileAwake = (periodMs: number, action: () => void) =>
      every(idleTimers, periodMs, () => idleTimers.isIdle || action())
    this.#timers = [whileAwake(REGISTRY_MS, () => this.#refresh()), whileAwake(FIND_MS, () => this.#find())]
    this.#find()
  }

  #register(): void {
    const { identity, config } = this.#deps
    const { nodeId, incarnation } = identity
    // The first process speaks for its machine.
    const weight = config.sibling === undefined ? config.weight : undefined
    this.#registry.register(
      {
        nodeId,
        incarnation,
        release: config.release,
        etcdAddress: config.etcdAddress,
        ...locationOf(config),
        ...config.sibling,
      },
      () => {
        this.#isRegistered = true
        this.#refresh()
        if (weight !== undefined) void this.#reloadEverywhere()
      },
      weight,
    )
  }

  /** Resolves once the weight is durable, and the nodes that answer in time have read it. */
  async setWeight(nodeId: NodeId, weight: number): Promise<void> {
    const machine = this.machineOf(nodeId)
    if (machine !== nodeId) {
      throw conflict(`node ${nodeId} is a process on the machine of node ${machine}: set the weight of node ${machine}`)
    }
    await this.#registry.setWeight(nodeId, weight)
    this.#deps.logger.info('node-weight-set', { node: nodeId, weight })
    await this.#reloadEverywhere()
  }

  async #reloadEverywhere(): Promise<void> {
    const { rpc } = this.#deps
    const reachable = this.nodeIds().filter((node) => rpc.canReach(node))
    await Promise.all(reachable.map((node) => rpc.call(node, RELOAD_REGISTRY, null).catch(ignoreCoded)))
  }

  /** True once this incarnation is durable in the registry, or if the node is standalone. */
  get isRegistered(): boolean {
    return this.#isRegistered
  }

  /** Where this node has looked for peers in vain. Undefined once it has reached a majority. */
  get failedSearch(): string | undefined {
    const { failures } = this.#finder
    if (this.#isRegistered || failures.length === 0) return undefined
    return `it found no peer at ${failures.join(', ')}. Start those nodes. If they have moved, restart this node with their new peer addresses in --join`
  }

  /** The initial nodes and the known registry entries, sorted by id. */
  registered(): RegisteredNode[] {
    const byId = new Map<NodeId, RegisteredNode>()
    for (const node of this.#deps.identity.document.nodes) byId.set(node.nodeId, node)
    for (const node of this.#registry.known()) byId.set(node.nodeId, node)
    for (const node of byId.values()) {
      const weight = this.#registry.weightOf(machineOf(node))
      if (weight !== undefined) byId.set(node.nodeId, { ...node, weight })
    }
    return [...byId.values()].sort((a, b) => a.nodeId - b.nodeId)
  }

  /** The registered nodes, without those that are decommissioned and down. */
  serving(): RegisteredNode[] {
    return this.registered().filter(({ nodeId }) => !this.#hasLeft(nodeId))
  }

  /** Reads the registry now. Rejects like a scan. */
  async reload(deadlineMs: number): Promise<void> {
    await this.#registry.read(deadlineMs)
    this.#setPeers()
  }

  /** Includes nodes that are only known from gossip. */
  nodeIds(): readonly NodeId[] {
    this.#nodeIds ??= [this.#deps.identity.nodeId, ...this.#peerAddresses().keys()].sort((a, b) => a - b)
    return this.#nodeIds
  }

  machineOf(node: NodeId): NodeId {
    return this.#machines.get(node) ?? node
  }

  /** Compares localities. It is 0 for a node in the same place, and less for a sibling. */
  distanceTo(node: NodeId): number {
    const self = this.#deps.identity.nodeId
    if (node !== self && this.machineOf(node) === this.machineOf(self)) return SIBLING_DISTANCE
    return this.#distances.get(node) ?? Number.MAX_SAFE_INTEGER
  }

  onLinkUp(node: NodeId): void {
    if (this.registered().every(({ nodeId }) => nodeId !== node)) this.#refresh()
    this.#exchange(node)
  }

  onGossip(memberAddresses: readonly NodeAddress[]): NodeAddress[] {
    this.#finder.learn(memberAddresses, () => this.#setPeers())
    return this.memberAddresses()
  }

  memberAddresses(): NodeAddress[] {
    return this.#finder.memberAddresses(this.#registry.known())
  }

  /** The nodes that clients should connect to. */
  servingAddresses(): NodeAddress[] {
    return this.memberAddresses().filter(({ nodeId }) => !this.#hasLeft(nodeId))
  }

  close(): void {
    this.#isClosed = true
    this.#registry.close()
    for (const timer of this.#timers) timer.cancel()
  }

  #refresh(): void {
    const { peerFile, identity } = this.#deps
    this.#registry.refresh(() => {
      this.#setPeers()
      if (!this.#isClosed) peerFile.save(this.memberAddresses().filter(({ nodeId }) => nodeId !== identity.nodeId))
    })
  }

  #find(): void {
    const addresses = [...this.#peerAddresses()]
    const down = new Map(addresses.filter(([nodeId]) => !this.#deps.links.isUp(nodeId)))
    const taken = new Set(this.servingAddresses().map(({ peerAddress }) => peerAddress))
    // Probe the vacant address of a node that has left, or an empty node there may create a cluster.
    const missing = new Map([...down].filter(([nodeId, address]) => !this.#hasLeft(nodeId) || !taken.has(address)))
    const registered = new Set(this.registered().map(({ nodeId }) => nodeId))
    if (this.nodeIds().some((nodeId) => !registered.has(nodeId))) this.#refresh()
    const hasVacancy = this.#finder.hasVacantAddress(addresses.map(([, address]) => address))
    // An unregistered node keeps searching, as it may not know the nodes of the system range.
    if (missing.size === 0 && !hasVacancy && this.#isRegistered) return
    this.#warnOfFailedSearch()
    const linked = new Map(addresses.filter(([nodeId]) => !down.has(nodeId)))
    void this.#finder.probe(missing, () => this.#setPeers(), linked.values())
    const peers = [...linked.keys()]
    if (peers.length > 0) this.#exchange(peers[this.#nextPeer++ % peers.length]!)
  }

  #warnOfFailedSearch(): void {
    const { clock, logger } = this.#deps
    const detail = this.failedSearch
    if (detail === undefined || clock.now() < this.#warnAtMs) return
    this.#warnAtMs = clock.now() + WARNING_MS
    logger.warn('peers-not-found', { detail })
  }

  #exchange(peer: NodeId): void {
    const { rpc, logger } = this.#deps
    rpc
      .call(peer, EXCHANGE_ADDRESSES, this.memberAddresses())
      .then((answer) => this.#finder.learn(answer, () => this.#setPeers()))
      .catch((error) => logger.debug('addresses-not-sent', { node: peer, error: String(error) }))
  }

  #setPeers(): void {
    this.#nodeIds = undefined
    const own = parseLocality(this.#deps.config.locality) ?? []
    this.#machines = new Map(this.registered().map((node) => [node.nodeId, machineOf(node)]))
    this.#distances = new Map(
      this.registered().map(({ nodeId, locality }) => [nodeId, pairDiversity(own, parseLocality(locality) ?? [])]),
    )
    const dialled = [...this.#peerAddresses()].filter(([nodeId, address]) => address !== '' && !this.#hasLeft(nodeId))
    if (!this.#isClosed) this.#deps.links.setPeers(new Map(dialled))
  }

  /** Nobody dials a node that is decommissioned and down. If it returns, it dials the others. */
  #hasLeft(node: NodeId): boolean {
    const { identity, links, decommissioned } = this.#deps
    return node !== identity.nodeId && !links.isUp(node) && decommissioned().includes(node)
  }

  /**
   * The bootstrap document has an empty address for a node that began as a standalone database. It
   * stays empty here until a probe, gossip or the registry has given the present one.
   */
  #peerAddresses(): Map<NodeId, string> {
    const nodes = [...this.registered(), ...this.memberAddresses()]
    const addresses = new Map(nodes.map(({ nodeId, peerAddress }) => [nodeId, peerAddress]))
    addresses.delete(this.#deps.identity.nodeId)
    return addresses
  }
}
