import {
  type Clock,
  CordilleraError,
  hasCode,
  type IdleTimers,
  type Incarnation,
  isTransient,
  type Logger,
  type NodeId,
  type Random,
  retry,
  type Timer,
} from '@cordillera/base'
import type { PeerLinks, RpcEndpoint, Transport } from '@cordillera/rpc'
import type { NodeAddress } from '../joining/join-messages.js'
import { decodeWelcome, GREETING, WELCOME, type Welcome } from './client-messages.js'
import { RelayChooser } from './relay-chooser.js'

export interface NodeAddressTrackerDeps {
  /** At least one seed, as `host:port`. */
  readonly addresses: readonly string[]
  readonly transport: Pick<Transport, 'sendOneShot' | 'disconnect'>
  readonly rpc: RpcEndpoint
  readonly links: Pick<PeerLinks, 'isUp' | 'setPeers'>
  readonly clock: Clock
  readonly idleTimers?: IdleTimers
  readonly random: Random
  readonly logger: Logger
  /** The cluster that the client knew is gone for good. */
  onReplaced(error: CordilleraError): void
}

/** Covers a new connection with TLS. A silent address holds up a failing round for this long. */
const GREETING_MS = 2_000
/** Short, because `connect()` may be waiting for a node that is about to listen. */
const GREETING_PAUSE_MS = 100
/** A cluster that is later than this may take hours, so it is greeted only as often as a lost one. */
const EAGER_MS = 10_000
/** While all known nodes are connected, a refresh only finds new ones, which is not urgent. */
const REFRESH_MS = 10_000
/** A missing node may have a new address, and requests for its ranges wait meanwhile. */
const REFRESH_IF_MISSING_MS = 1_000
/** As long as `GREETING_MS`, so that greetings to a silent seed do not pile up. */
const SEEDS_PAUSE_MS = 2_000
/** On a healthy network, a dial has succeeded after this long. */
const DIAL_MS = 250

/**
 * Tracks the addresses of a cluster's nodes for a client. It starts from the seed addresses, then
 * polls connected nodes. If the cluster moves, one unchanged address is enough to find it again.
 * One reachable address is also enough to use it, because nodes relay connections to each other.
 */
export class NodeAddressTracker {
  readonly relays: RelayChooser
  readonly #deps: NodeAddressTrackerDeps
  #clusterId = ''
  #members: readonly NodeAddress[] = []
  /** Nodes that came back with older data than this client has seen. */
  readonly #outdated = new Set<NodeId>()
  #askedAtMs = Number.NEGATIVE_INFINITY
  #turn: number
  /** Undefined before the first greeting, and during a check. */
  #timer: Timer | undefined
  #checkAtMs = 0
  #seedsAtMs = 0
  #isClosed = false

  constructor(deps: NodeAddressTrackerDeps) {
    const { clock, logger, links, transport, rpc } = deps
    this.#deps = deps
    // Client ids are random, so they spread the clients over the relays.
    this.#turn = rpc.self % 2 ** 32
    this.relays = new RelayChooser({
      clock,
      logger,
      isUp: (node) => links.isUp(node),
      probe: async ({ nodeId, peerAddress }) => (await this.#tryGreet(peerAddress))?.nodeId === nodeId,
      redial: (node) => {
        transport.disconnect(node)
        this.dial()
      },
    })
  }

  /**
   * Resolves to the cluster id once a node answers. Rejects with `HANDSHAKE_REFUSED` for a wrong
   * certificate, TLS setting or Unix user, with `UNAUTHENTICATED`, or with `UNAVAILABLE` at the
   * deadline.
   * `onSilence` is told of each round of greetings that got no answer.
   */
  async find(deadlineMs: number, onSilence?: (error: CordilleraError) => void): Promise<string> {
    const { clock, addresses } = this.#deps
    const greet = async (): Promise<void> => {
      const errors = await this.#greet()
      if (errors.length === 0) return
      if (errors.some(isPermanent)) throw errors.find(isPermanent)
      const detail = `no cluster node answers at ${addresses.join(', ')}: ${errors.map(messageOf).join('; ')}`
      const error = new CordilleraError('UNAVAILABLE', { detail, cause: errors[0] })
      onSilence?.(error)
      throw error
    }
    const greetUntil = (untilMs: number, pauseMs: number): Promise<void> =>
      retry(this.#deps, { pauseMs, deadlineMs: untilMs, isStopped: () => this.#isClosed }, greet)
    try {
      await greetUntil(Math.min(deadlineMs, clock.now() + EAGER_MS), GREETING_PAUSE_MS)
    } catch (error) {
      if (!isTransient(error) || this.#isClosed || clock.now() >= deadlineMs) throw error
      await greetUntil(deadlineMs, REFRESH_IF_MISSING_MS)
    }
    this.#watch(DIAL_MS)
    return this.#clusterId
  }

  /** Connects to all known nodes. Call `links.identify` first. */
  dial(): void {
    if (this.#isClosed) return
    this.#deps.links.setPeers(new Map(this.#members.map((member) => [member.nodeId, this.relays.addressOf(member)])))
  }

  up(): NodeId[] {
    return this.#members.map(({ nodeId }) => nodeId).filter((nodeId) => this.#deps.links.isUp(nodeId))
  }

  /** Picks a connected node, round-robin. */
  nextUp(): NodeId | undefined {
    const up = this.up()
    return up[this.#turn++ % Math.max(1, up.length)]
  }

  /** The other nodes stop a single outdated one. If a majority went back, nobody can. */
  onOutdated(node: NodeId): void {
    this.#outdated.add(node)
    if (2 * this.#outdated.size <= this.#members.length) return
    this.#deps.onReplaced(replaced('the database went back in time: an older copy has replaced its data'))
  }

  onUp(node: NodeId, incarnation: Incarnation): void {
    this.#outdated.delete(node)
    this.relays.onUp(node, incarnation)
  }

  onDown(node: NodeId): void {
    this.relays.onDown(node)
    if (this.#timer !== undefined && this.#checkAtMs > this.#deps.clock.now() + DIAL_MS) this.#watch(DIAL_MS)
  }

  /** For error messages. */
  describe(): string {
    return this.#members.map((member) => `node ${member.nodeId} at ${this.relays.addressOf(member)}`).join(', ')
  }

  refreshSoon(): void {
    this.#askedAtMs = Number.NEGATIVE_INFINITY
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  /** Greets all known addresses and takes the first answer. Resolves to the errors if all fail. */
  async #greet(cutOff: readonly NodeAddress[] = []): Promise<unknown[]> {
    const { addresses, transport } = this.#deps
    const known = new Set([...addresses, ...this.#members.map(({ peerAddress }) => peerAddress)])
    const foreign = new Set<string>()
    const asked = Array.from(known, async (address) => {
      const welcome = decodeWelcome(await transport.sendOneShot(address, GREETING, GREETING_MS))
      if (this.#clusterId !== '' && welcome.clusterId !== this.#clusterId) {
        foreign.add(address)
        throw new CordilleraError('UNAVAILABLE', { detail: `${address} now belongs to another cluster` })
      }
      return { welcome, address }
    })
    try {
      const { welcome, address } = await Promise.any(asked)
      this.#onWelcome(welcome, address, cutOff)
      return []
    } catch (error) {
      // One address may have been reused while the cluster is down.
      if (addresses.every((address) => foreign.has(address)) || 2 * foreign.size > known.size) {
        this.#deps.onReplaced(replaced(`another cluster now answers at ${[...foreign].join(', ')}`))
      }
      return error instanceof AggregateError ? error.errors : [error]
    }
  }

  #watch(delayMs: number): void {
    const { clock, idleTimers = clock, logger } = this.#deps
    if (this.#isClosed) return
    this.#timer?.cancel()
    this.#checkAtMs = clock.now() + delayMs
    this.#timer = idleTimers.after(delayMs, () => {
      this.#timer = undefined
      this.#check()
        .catch((error) => logger.debug('addresses-unknown', { error: messageOf(error) }))
        .finally(() => this.#watch(REFRESH_IF_MISSING_MS))
    })
  }

  async #check(): Promise<void> {
    const { clock, links, rpc } = this.#deps
    const cutOff = await this.relays.check(this.#members)
    const isMissing = this.#members.some(({ nodeId }) => !links.isUp(nodeId))
    if (this.#isClosed || (cutOff.length === 0 && !isMissing && clock.now() - this.#askedAtMs < REFRESH_MS)) return
    this.#askedAtMs = clock.now()
    const node = this.nextUp()
    if (node === undefined) {
      const errors = await this.#greet(cutOff)
      if (errors.length > 0) throw errors.find(isPermanent) ?? errors[0]
    } else {
      this.#askSeeds(cutOff)
      const address = this.relays.addressOf(this.#members.find(({ nodeId }) => nodeId === node)!)
      this.#onWelcome(await rpc.call(node, WELCOME, null), address, cutOff)
    }
    this.dial()
  }

  #onWelcome(welcome: Welcome, address: string, cutOff: readonly NodeAddress[]): void {
    this.#clusterId = welcome.clusterId
    this.#members = welcome.members
    this.#offerRelay(welcome, address, cutOff)
  }

  #offerRelay({ nodeId: gateway, hears }: Welcome, address: string, cutOff: readonly NodeAddress[]): void {
    for (const { nodeId, incarnation } of hears) this.relays.onHeard(nodeId, incarnation)
    // A node that has moved is dialled at its new address first.
    const reached = cutOff.filter(
      ({ nodeId, peerAddress }) =>
        (nodeId === gateway || hears.some((heard) => heard.nodeId === nodeId)) &&
        this.#members.some((member) => member.nodeId === nodeId && member.peerAddress === peerAddress),
    )
    this.relays.offer(gateway, address, reached)
  }

  /** The connected nodes may be cut off themselves, while a seed leads to the others. */
  #askSeeds(cutOff: readonly NodeAddress[]): void {
    const { addresses, clock } = this.#deps
    if (cutOff.length === 0 || clock.now() < this.#seedsAtMs) return
    this.#seedsAtMs = clock.now() + SEEDS_PAUSE_MS
    for (const address of addresses) {
      if (this.#members.some(({ peerAddress }) => peerAddress === address)) continue
      void this.#tryGreet(address).then((welcome) => welcome && this.#offerRelay(welcome, address, cutOff))
    }
  }

  /** Undefined unless a node of this cluster answers. */
  async #tryGreet(address: string): Promise<Welcome | undefined> {
    try {
      const welcome = decodeWelcome(await this.#deps.transport.sendOneShot(address, GREETING, GREETING_MS))
      return welcome.clusterId === this.#clusterId ? welcome : undefined
    } catch {
      return undefined
    }
  }
}

function replaced(what: string): CordilleraError {
  const detail = `${what}. Close this client and connect again, or restart the application`
  return new CordilleraError('CLOSED', { detail, details: { replaced: true } })
}

function isPermanent(error: unknown): boolean {
  if (hasCode(error, 'UNAUTHENTICATED')) return true
  if (!(error instanceof CordilleraError) || error.code !== 'HANDSHAKE_REFUSED') return false
  const { reason } = error.details ?? {}
  return ['certificate', 'needs-tls', 'no-tls', 'other-user'].includes(String(reason))
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}
