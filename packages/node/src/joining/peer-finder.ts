import type { Logger, NodeId } from '@cordillera/base'
import type { Transport } from '@cordillera/rpc'
import type { NodeLocation } from './bootstrap-document.js'
import type { MemberIdentity } from './cluster-bootstrap.js'
import { decodeJoinReply, encodeJoinMessage, type NodeAddress } from './join-messages.js'

/**
 * Finds members of this cluster without the registry, through probes and gossip. Each incarnation
 * of a node has one address, and the newest incarnation wins.
 */
export class PeerFinder {
  readonly #deps: PeerFinderDeps
  readonly #found = new Map<NodeId, NodeAddress>()
  /** Addresses at which a member has answered. It may advertise another name. */
  readonly #answered = new Set<string>()
  /** The addresses at which the last probe found no member, each with the reason. */
  failures: readonly string[] = []

  constructor(deps: PeerFinderDeps) {
    this.#deps = deps
  }

  /**
   * True if `--join` names an address where no member is known. A bootstrap node may start there.
   */
  hasVacantAddress(known: readonly string[]): boolean {
    return this.#deps.addresses.some((address) => !known.includes(address) && !this.#answered.has(address))
  }

  /**
   * Probes the `--join` addresses and the last address of each missing node. Never rejects. A node
   * with a replaced disk learns from the probe that its cluster still exists.
   *
   * Each probe opens a connection, and `--join` may list every node. So it skips the addresses in
   * `linked`, unless a missing node had the same one.
   */
  async probe(missing: ReadonlyMap<NodeId, string>, onFound: () => void, linked: Iterable<string> = []): Promise<void> {
    const { transport, identity, addresses, own, logger } = this.#deps
    const { clusterId } = identity.document
    const sought = new Map<string, NodeId | undefined>(addresses.map((address) => [address, undefined]))
    for (const address of linked) sought.delete(address)
    for (const [nodeId, address] of missing) if (address !== '') sought.set(address, nodeId)
    const failures = await Promise.all(
      Array.from(sought, async ([address, seeks]) => {
        const request = encodeJoinMessage({ token: PROBE_TOKEN, clusterId, ...(seeks && { seeks }), ...own })
        try {
          const reply = decodeJoinReply(await transport.sendOneShot(address, request, REQUEST_TIMEOUT_MS))
          if (reply.kind !== 'begin') return [`${address} (not a running member of this cluster)`]
          this.#answered.add(address)
          this.learn([reply.member], onFound)
          return []
        } catch (error) {
          logger.debug('peer-not-found', { address, error: String(error) })
          return [`${address} (${error instanceof Error ? error.message : error})`]
        }
      }),
    )
    this.failures = failures.flat()
  }

  /** Merges registry entries with the addresses found. Includes this node. */
  memberAddresses(registered: readonly NodeAddress[] = []): NodeAddress[] {
    const { identity, own } = this.#deps
    const self = { nodeId: identity.nodeId, incarnation: identity.incarnation, peerAddress: own.peerAddress }
    const newest = new Map([[self.nodeId, self], ...this.#found])
    for (const { nodeId, incarnation, peerAddress } of registered) {
      if (incarnation > (newest.get(nodeId)?.incarnation ?? -1))
        newest.set(nodeId, { nodeId, incarnation, peerAddress })
    }
    return [...newest.values()]
  }

  /** Calls `onFound` for each new or changed address. */
  learn(members: readonly NodeAddress[], onFound: () => void): void {
    for (const member of members) {
      const { nodeId, incarnation, peerAddress } = member
      const former = this.#found.get(nodeId)
      if (nodeId === this.#deps.identity.nodeId || (former !== undefined && incarnation < former.incarnation)) continue
      this.#found.set(nodeId, member)
      if (peerAddress === former?.peerAddress) continue
      this.#deps.logger.info('peer-found', { node: nodeId, address: peerAddress })
      onFound()
    }
  }
}

export interface PeerFinderDeps {
  readonly transport: Pick<Transport, 'sendOneShot'>
  readonly logger: Logger
  readonly identity: MemberIdentity
  /** From `--join`. */
  readonly addresses: readonly string[]
  readonly own: NodeLocation
}

/** Shorter than the two seconds between searches, so that a silent address delays none. */
const REQUEST_TIMEOUT_MS = 1_000
/** A placeholder, because a probe does not ask to join. */
const PROBE_TOKEN = '0'.repeat(32)
