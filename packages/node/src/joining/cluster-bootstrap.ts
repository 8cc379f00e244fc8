import {
  assert,
  CordilleraError,
  Deferred,
  hasCode,
  type Incarnation,
  type NodeId,
  Protocol,
  Semaphore,
  sleep,
  waitAtMost,
} from '@cordillera/base'
import * as v from 'valibot'
import { isStandalone, type NodeConfig, type NodePlatform } from '../config.js'
import {
  type BootstrapDocument,
  bootstrapDocument,
  locationOf,
  locationSchema,
  SHORT_TEXT_CHARS_MAX,
} from './bootstrap-document.js'
import { type BootstrappingIdentity, type Identity, type JoinerSlot, readIdentity, writeIdentity } from './identity.js'
import { answerOfError, answerOfReply, type JoinAnswer, joinAnswer } from './join-answers.js'
import {
  decodeJoinReply,
  decodeJoinRequest,
  encodeJoinMessage,
  type JoinReply,
  type JoinRequest,
} from './join-messages.js'
import { JoinProgressReporter } from './join-progress-reporter.js'
import type { ProtocolMark } from './protocol-mark.js'
import { followsFlags, startingIdentity, tokenOf } from './starting-identity.js'

export interface MemberIdentity {
  readonly clusterId: string
  readonly nodeId: NodeId
  readonly incarnation: Incarnation
  readonly document: BootstrapDocument
  /** False until the node's initial replicas are durable. */
  readonly replicasCreated: boolean
}

/** Durably assigns a node id to a join token. The caller retries after a coded error. */
export type AdmitNode = (token: string) => Promise<NodeId>

type BootstrapOptions = Pick<NodeConfig, 'bootstrap' | 'peerAddress' | 'httpAddress' | 'locality' | 'release'>
type BootstrapPlatform = Omit<NodePlatform, 'busyMs' | 'sha256' | 'logDisk' | 'openEngine'>

const BOOTSTRAP_NODE_ID: NodeId = 1
/** Each round opens a connection to every address, but a longer pause would delay the start. */
const POLL_MS = 500
/**
 * Covers a new connection and a synced write of the bootstrap node. A silent address costs as much.
 */
const REQUEST_TIMEOUT_MS = 2_000
const UNFINISHED = 'every initial node must confirm the new cluster'

/**
 * Bootstraps or joins a cluster, and answers other nodes that try to. The README shows the
 * protocol.
 *
 * Joiners poll, and each reply follows from durable state, so a retry recovers from any crash. The
 * bootstrap node replies `begin` only after every joiner has stored the bootstrap document. No
 * replica exists before that, so no election can start. This resembles two-phase commit, but never
 * aborts.
 *
 * A bootstrap node with a replaced disk must not create a second cluster. Until it has its
 * `BootstrapEvidence`, it searches like a joiner, and joins any cluster that probes for it.
 */
export class ClusterBootstrap {
  readonly #config: BootstrapOptions
  readonly #platform: BootstrapPlatform
  #identity: Identity | undefined
  #mark: ProtocolMark
  /** Serializes requests, and holds them until the identity is loaded. */
  readonly #turns = new Semaphore(1)
  readonly #loaded = new Deferred()
  /** Only the bootstrap node waits for this. Rejects with `#failure`. */
  readonly #bootstrapped = new Deferred()
  #failure: unknown
  /** Tokens of the joiners that have stored the document. */
  readonly #prepared = new Set<string>()
  #admit: AdmitNode | undefined
  #isListening = true
  /** Every address that this node asks, with its last answer. */
  readonly #answers = new Map<string, JoinAnswer>()
  /** The `--join` list of each empty node, from its last reply. */
  readonly #listsOf = new Map<string, readonly string[]>()
  /** Addresses of members of a former cluster that have probed for this node. */
  readonly #probedBy = new Set<string>()
  readonly #reporter: JoinProgressReporter

  constructor(config: BootstrapOptions, platform: BootstrapPlatform) {
    this.#config = config
    this.#mark = { protocol: Protocol.first, release: config.release.name }
    this.#platform = platform
    this.#reporter = new JoinProgressReporter(platform)
    void this.#turns.run(() => this.#loaded.promise)
  }

  /**
   * Resolves once this node is a member of a cluster. Has no timeout. Rejects with `JOIN_REFUSED`,
   * `DIRECTORY_INVALID`, `CONFIG_INVALID` or a disk error.
   */
  async run(): Promise<MemberIdentity> {
    checkLocation(this.#config)
    const former = await readIdentity(this.#platform.identityDisk)
    this.#mark = former?.mark ?? this.#mark
    const starting = startingIdentity(former, this.#config.bootstrap, this.#platform.random)
    // No other node can hear of a new standalone node before it has stored its bootstrap document.
    if (former === undefined && isStandalone(this.#config)) this.#identity = starting
    else await this.#write(starting)
    if (former !== undefined && !followsFlags(former, this.#config.bootstrap)) this.#logIgnoredFlags()
    this.#loaded.resolve()
    if (this.#identity!.phase === 'founding') await this.#bootstrapOrJoin()
    else if (this.#isBootstrapNode()) await this.#turns.run(() => this.#tryFinishBootstrap())
    while (this.#identity!.phase !== 'founded') {
      if (this.#isBootstrapNode()) await this.#awaitJoiners()
      else await this.#requestSlot()
    }
    const identity = this.#identity!
    assert(identity.phase === 'founded', 'the node is a member after bootstrap')
    const { nodeId, incarnation, document, replicasCreated } = identity
    return { clusterId: document.clusterId, nodeId, incarnation, document, replicasCreated }
  }

  async markReplicasCreated(): Promise<void> {
    assert(this.#identity?.phase === 'founded', 'only members create replicas')
    await this.#write({ ...this.#identity, replicasCreated: true })
  }

  /** The protocol that the identity file names. */
  get protocol(): number {
    return this.#mark.protocol
  }

  /** For a running member, which changes nothing else in its identity. Safe to retry. */
  async storeProtocol(protocol: number): Promise<void> {
    if (protocol <= this.#mark.protocol) return
    const mark = { protocol, release: this.#config.release.name }
    await writeIdentity(this.#platform.identityDisk, { ...this.#identity!, mark })
    this.#mark = mark
    this.#platform.logger.info('protocol-raised', { protocol })
  }

  /** Starts to admit new nodes. Until this call they are told to wait. */
  admitWith(admit: AdmitNode): void {
    this.#admit = admit
  }

  /** Answers a join request. The transport passes coded errors on to the sender. */
  async onOneShot(body: Uint8Array): Promise<Uint8Array> {
    const request = decodeJoinRequest(body)
    const reply = await this.#turns.run(() => this.#reply(request))
    return encodeJoinMessage(reply ?? (await this.#admitNode(request)))
  }

  // --- the bootstrap node ---

  /** Resolves once this node has created a bootstrap document or discovered a cluster. */
  async #bootstrapOrJoin(): Promise<void> {
    const { bootstrap } = this.#config
    const { clock } = this.#platform
    const listenUntilMs = clock.now() + (bootstrap.kind === 'init' ? bootstrap.listenMs : 0)
    this.#addAddresses(addressesOf(this.#config))
    if (this.#identity?.phase === 'founding' && this.#identity.evidence !== 'none') {
      this.#addAddresses(this.#identity.places.map(({ node }) => node.peerAddress))
    }
    while (this.#identity!.phase === 'founding') {
      await Promise.all([...this.#answers.keys()].map((address) => this.#poll(address)))
      const leftMs = listenUntilMs - clock.now()
      this.#isListening = leftMs > 0
      await this.#turns.run(async () => {
        if (this.#identity?.phase !== 'founding') return
        this.#forgetUnlisted(this.#identity)
        await this.#tryPrepare()
      })
      const identity = this.#identity!
      if (identity.phase !== 'founding') return
      this.#report(
        this.#whyBootstrapWaits(identity) ?? 'listening for an existing cluster before bootstrapping a new one',
      )
      await waitAtMost(clock, leftMs > 0 ? Math.min(leftMs, POLL_MS) : POLL_MS, this.#bootstrapped.promise)
    }
  }

  /** Stops waiting for an address that was only in the flags of a node that has corrected them. */
  #forgetUnlisted({ places }: BootstrappingIdentity): void {
    const joiners = places.map(({ node }) => node.peerAddress)
    const listed = new Set([...addressesOf(this.#config), ...this.#probedBy, ...joiners])
    for (const address of listed) for (const other of this.#listsOf.get(address) ?? []) listed.add(other)
    for (const [address, { kind }] of this.#answers) {
      // A node that asks this one to wait may belong to a cluster, however it was found.
      if (!listed.has(address) && kind !== 'waiting') this.#answers.delete(address)
    }
  }

  async #poll(address: string): Promise<void> {
    const reply = await this.#sendJoinRequest(address)
    if (reply !== undefined && reply.kind !== 'empty') await this.#turns.run(() => this.#onReply(reply))
  }

  /** Waits a moment for the joiners to confirm the document. */
  async #awaitJoiners(): Promise<void> {
    await waitAtMost(this.#platform.clock, REQUEST_TIMEOUT_MS, this.#bootstrapped.promise)
    const identity = this.#identity!
    if (identity.phase !== 'prepared') return
    const missing = identity.places.filter(({ token }) => !this.#prepared.has(token))
    this.#reporter.report(
      UNFINISHED,
      missing.map(({ node }) => joinAnswer(node.peerAddress, 'pending')),
    )
  }

  /** Undefined if the node may bootstrap a cluster now. */
  #whyBootstrapWaits({ nodes, places, evidence }: BootstrappingIdentity): string | undefined {
    for (const address of this.#probedBy) return `${address} is looking for this node but has not admitted it yet`
    for (const { kind } of evidence === 'none' ? [] : this.#answers.values()) {
      if (kind !== 'empty') return 'this node bootstraps a cluster once all others are up and empty, or joins theirs'
    }
    if (places.length < nodes - 1) return `waiting for nodes to join: ${nodes - 1 - places.length}`
    if (evidence !== 'none' && places.length === 0) {
      return 'waiting for another empty node, as evidence that this is a new cluster; for a cluster of one node, set --initial-nodes to 1'
    }
    return undefined
  }

  /** Handles a probe by a former cluster. A member ignores it, as addresses get reused. */
  #onProbe({ clusterId, seeks, peerAddress }: JoinRequest): boolean {
    const identity = this.#identity!
    // Members also probe the addresses on their list, whether or not they miss a node there.
    const isListed = identity.phase === 'founding' && identity.evidence === 'list'
    if ((seeks === undefined && !isListed) || clusterId === undefined || !this.#isBootstrapNode()) return false
    if (identity.phase === 'founding' && clusterId !== identity.clusterId) {
      if (!this.#probedBy.has(peerAddress))
        this.#platform.logger.warn('former-cluster-found', { clusterId, peerAddress })
      this.#probedBy.add(peerAddress)
      this.#addAddresses([peerAddress])
      return true
    }
    if (identity.phase !== 'prepared' || clusterId === identity.document.clusterId) return false
    this.#failure ??= new CordilleraError('CONFIG_INVALID', {
      detail:
        `refusing to bootstrap a second cluster: ${peerAddress} in cluster ${clusterId} expects node ${seeks} here. ` +
        `If this node's disk was replaced, empty the directory and set --join to ${peerAddress}. ` +
        'To bootstrap a separate cluster, choose another --peer',
    })
    this.#bootstrapped.reject(this.#failure)
    throw this.#failure
  }

  /** Returns undefined if the cluster is already bootstrapped and the sender needs admission. */
  async #reply(request: JoinRequest): Promise<JoinReply | undefined> {
    if (this.#onProbe(request)) return { kind: 'wait' }
    const identity = this.#identity!
    if (identity.phase === 'joining') return this.#empty()
    if (identity.phase === 'founding') return this.#assignSlot(request)
    const { clusterId } = identity.document
    const begin: JoinReply = { kind: 'begin', member: this.#ownAddress(identity) }
    if (identity.phase === 'founded' && request.clusterId === clusterId) return begin
    if (request.clusterId !== undefined && request.clusterId !== clusterId) throw wrongCluster()
    if (identity.phase === 'prepared' && !this.#isBootstrapNode()) return { kind: 'not-bootstrap-node' }
    const slot = this.#isBootstrapNode() ? identity.places.find(({ token }) => token === request.token) : undefined
    if (slot === undefined) return identity.phase === 'founded' ? undefined : { kind: 'wait' }
    if (request.clusterId === undefined) {
      return { kind: 'document', nodeId: slot.node.nodeId, document: identity.document }
    }
    this.#prepared.add(request.token)
    await this.#tryFinishBootstrap()
    return this.#identity!.phase === 'founded' ? begin : { kind: 'wait' }
  }

  #ownAddress({ nodeId, incarnation }: Pick<MemberIdentity, 'nodeId' | 'incarnation'>) {
    return { nodeId, incarnation, peerAddress: this.#config.peerAddress }
  }

  async #admitNode({ token, peerAddress, newest = Protocol.first }: JoinRequest): Promise<JoinReply> {
    const identity = this.#identity!
    assert(identity.phase === 'founded', 'only members admit nodes')
    if (newest < this.protocol) throw tooOld(this.#config.release.name)
    const { logger } = this.#platform
    try {
      const nodeId = await this.#admit?.(token)
      if (nodeId === undefined) return { kind: 'wait' }
      logger.info('node-admitted', { nodeId, peerAddress })
      return { kind: 'member', nodeId, document: identity.document, member: this.#ownAddress(identity) }
    } catch (error) {
      if (!(error instanceof CordilleraError)) throw error
      logger.debug('admission-retried', { peerAddress, code: error.code })
      return { kind: 'wait' }
    }
  }

  async #assignSlot(request: JoinRequest): Promise<JoinReply> {
    const identity = this.#identity!
    assert(identity.phase === 'founding', 'slots are only assigned during bootstrap')
    if (request.clusterId !== undefined) throw wrongCluster()
    const { places, evidence } = identity
    // The node has asked itself through another address.
    if (request.token === identity.clusterId) return this.#empty()
    // A bootstrap node started with `--init` takes precedence over one chosen from a list.
    if (request.bootstraps === 'init') return evidence === 'list' ? this.#empty() : { kind: 'wait' }
    if (request.bootstraps === 'list' && evidence === 'list') return { kind: 'wait' }
    if (evidence !== 'none') this.#addAddresses([request.peerAddress])
    // A joiner keeps its slot if it has moved (same token) or lost its directory (same address).
    // This is safe because no document has been sent yet.
    const former =
      places.find(({ token }) => token === request.token) ??
      places.find(({ node }) => node.peerAddress === request.peerAddress)
    const nodeId = former?.node.nodeId ?? places.length + 2
    const { token, peerAddress, newest } = request
    const slot: JoinerSlot = { token, newest, node: { nodeId, ...locationOf(request) } }
    if (former?.token === token && former.newest === newest && isSameLocation(former, slot)) return { kind: 'wait' }
    const others = places.filter((other) => other !== former)
    await this.#write({ ...identity, places: [...others, slot].sort((a, b) => a.node.nodeId - b.node.nodeId) })
    this.#platform.logger.info('node-id-assigned', { nodeId, peerAddress })
    await this.#tryPrepare()
    return { kind: 'wait' }
  }

  #empty(): JoinReply {
    return { kind: 'empty', addresses: addressesOf(this.#config) }
  }

  #addAddresses(addresses: readonly string[]): void {
    for (const address of addresses) {
      if (address !== this.#config.peerAddress && !this.#answers.has(address))
        this.#answers.set(address, joinAnswer(address, 'pending'))
    }
  }

  /** Creates the bootstrap document as soon as the cluster may be bootstrapped. */
  async #tryPrepare(): Promise<void> {
    const identity = this.#identity!
    assert(identity.phase === 'founding', 'only the bootstrap node creates the document')
    const { clusterId, incarnation, places, ranges } = identity
    if (this.#isListening || this.#whyBootstrapWaits(identity) !== undefined) return
    const self = { nodeId: BOOTSTRAP_NODE_ID, ...locationOf(this.#config) }
    const document = bootstrapDocument(clusterId, [self, ...places.map(({ node }) => node)], ranges)
    // A new cluster begins with the newest protocol that all of its nodes read. Until now, this
    // node might have joined an existing cluster, whose protocol it must not raise.
    const { name, newest } = this.#config.release
    this.#mark = { protocol: Math.min(newest, ...places.map((slot) => slot.newest ?? Protocol.first)), release: name }
    const prepared: Identity = { phase: 'prepared', incarnation, nodeId: BOOTSTRAP_NODE_ID, document, places }
    // Without joiners, nobody has to confirm the document, and one write stores both steps.
    if (places.length === 0) this.#identity = prepared
    else await this.#write(prepared)
    await this.#tryFinishBootstrap()
  }

  async #tryFinishBootstrap(): Promise<void> {
    const identity = this.#identity!
    if (identity.phase !== 'prepared') return
    if (!identity.places.every(({ token }) => this.#prepared.has(token))) return
    await this.#write({ ...identity, phase: 'founded', replicasCreated: false })
    this.#platform.logger.info('cluster-bootstrapped', { clusterId: identity.document.clusterId })
    this.#bootstrapped.resolve()
  }

  #isBootstrapNode(): boolean {
    const identity = this.#identity!
    if (identity.phase === 'joining') return false
    return identity.phase === 'founding' || identity.nodeId === BOOTSTRAP_NODE_ID
  }

  // --- the joiner ---

  /** Asks every known address once, then waits. */
  async #requestSlot(): Promise<void> {
    const addresses = this.#addresses()
    this.#addAddresses(addresses)
    for (const address of addresses) {
      await this.#poll(address)
      if (this.#identity!.phase === 'founded') return
      this.#report(this.#whyJoinerWaits())
    }
    await sleep(this.#platform.clock, POLL_MS)
  }

  #whyJoinerWaits(): string {
    if (this.#identity!.phase === 'prepared') return UNFINISHED
    if ([...this.#answers.values()].some(({ kind }) => kind !== 'empty')) return 'no node has admitted this one'
    return `no cluster was found and no node bootstraps one: start one with --init, or list all nodes in --join exactly as they advertise themselves (this one as ${this.#config.peerAddress})`
  }

  #report(summary: string): void {
    this.#reporter.report(summary, [...this.#answers.values()])
  }

  /** Records the answer. Resolves to undefined if there is no reply. */
  async #sendJoinRequest(address: string): Promise<JoinReply | undefined> {
    const request = encodeJoinMessage(this.#request())
    try {
      const reply = decodeJoinReply(await this.#platform.transport.sendOneShot(address, request, REQUEST_TIMEOUT_MS))
      this.#answers.set(address, answerOfReply(address, reply))
      // One of these addresses may belong to a member of a former cluster.
      if (reply.kind === 'empty' && this.#isBootstrapNode()) {
        this.#listsOf.set(address, reply.addresses)
        this.#addAddresses(reply.addresses)
      }
      return reply
    } catch (error) {
      // A node with a document already has a cluster, so a refusal only means a wrong address.
      if (hasCode(error, 'JOIN_REFUSED') && this.#identity!.phase === 'joining') throw error
      this.#answers.set(address, answerOfError(address, error))
      return undefined
    }
  }

  async #onReply(reply: JoinReply): Promise<void> {
    const identity = this.#identity!
    const { incarnation } = identity
    const token = tokenOf(identity)
    if (reply.kind === 'document' && token) {
      const { document, nodeId } = reply
      const node = document.nodes.find((candidate) => candidate.nodeId === nodeId)
      assert(node !== undefined, 'the document lists its recipient')
      await this.#write({ phase: 'prepared', incarnation, nodeId, document, places: [{ token, node }] })
    } else if (reply.kind === 'member' && token) {
      const { document, nodeId, member } = reply
      this.#platform.logger.info('cluster-joined', { clusterId: document.clusterId, nodeId, member: member.nodeId })
      await this.#write({ phase: 'founded', incarnation, nodeId, document, places: [], replicasCreated: true })
    } else if (reply.kind === 'begin' && identity.phase === 'prepared') {
      await this.#write({ ...identity, phase: 'founded', replicasCreated: false })
    }
  }

  #request(): JoinRequest {
    const identity = this.#identity!
    const at = { newest: this.#config.release.newest, ...locationOf(this.#config) }
    if (identity.phase === 'joining') return { token: identity.token, clusterId: undefined, ...at }
    if (identity.phase === 'founding') {
      const bootstraps = identity.evidence === 'list' ? 'list' : 'init'
      return { token: identity.clusterId, clusterId: undefined, bootstraps, ...at }
    }
    assert(identity.phase === 'prepared', 'members do not ask to join')
    return { token: identity.places[0]!.token, clusterId: identity.document.clusterId, ...at }
  }

  #addresses(): string[] {
    const addresses = new Set(addressesOf(this.#config))
    if (this.#identity?.phase === 'prepared') {
      for (const node of this.#identity.document.nodes) addresses.add(node.peerAddress)
    }
    addresses.delete(this.#config.peerAddress)
    if (addresses.size === 0) {
      throw new CordilleraError('CONFIG_INVALID', {
        detail:
          'this directory has begun to join a cluster; name its nodes with --join, or empty the directory to use --init',
      })
    }
    return [...addresses]
  }

  // --- both ---

  #logIgnoredFlags(): void {
    const { kind } = this.#config.bootstrap
    const details = { reason: 'the directory has an identity' }
    if (kind === 'init') this.#platform.logger.info('init-ignored', details)
    if (kind === 'join') this.#platform.logger.info('join-ignored', details)
  }

  /** The new identity takes effect once it is durable. After one failure, all writes fail. */
  async #write(identity: Identity): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure
    try {
      await writeIdentity(this.#platform.identityDisk, { ...identity, mark: this.#mark })
    } catch (error) {
      this.#failure = error
      this.#bootstrapped.reject(error)
      throw error
    }
    this.#identity = identity
  }
}

export function addressesOf({ bootstrap }: Pick<NodeConfig, 'bootstrap'>): readonly string[] {
  return bootstrap.kind === 'none' ? [] : bootstrap.addresses
}

/** Peers would reject longer values, and so would this node when it reads its identity. */
function checkLocation(config: BootstrapOptions): void {
  if (v.is(locationSchema, config)) return
  throw new CordilleraError('CONFIG_INVALID', {
    detail: `addresses and the locality can have at most ${SHORT_TEXT_CHARS_MAX} characters`,
  })
}

function isSameLocation(a: JoinerSlot, b: JoinerSlot): boolean {
  const { peerAddress, httpAddress, locality } = b.node
  return a.node.peerAddress === peerAddress && a.node.httpAddress === httpAddress && a.node.locality === locality
}

function wrongCluster(): CordilleraError {
  return new CordilleraError('JOIN_REFUSED', { detail: 'the cluster refused this node: it belongs to another cluster' })
}

function tooOld(needed: string): CordilleraError {
  return new CordilleraError('JOIN_REFUSED', {
    detail: `the cluster refused this node: its release is too old. Install ${needed}`,
  })
}
