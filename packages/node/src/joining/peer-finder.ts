import type { Incarnation, Logger, NodeId } from '@cordillera/base'
import type { Transport } from '@cordillera/rpc'
import type { FoundedIdentity } from './founding.js'
import { decodeAnswer, encodeJoinMessage, type NodeAddress } from './join-messages.js'

/**
 * Finds members of this node's cluster, whatever the registry says of them: at the addresses that `--join` names, and by
 * what members say of each other.
 *
 * Each address is asked, as a guest asks, who is there; an answer counts only from a member of the same cluster.
 * Addresses that do not answer are asked again with every {@link ask}. A node has one address in each of its starts, and
 * the newest start counts, whoever tells of it.
 */
export class PeerFinder {
  readonly #deps: PeerFinderDeps
  readonly #found = new Map<NodeId, NodeAddress>()

  constructor(deps: PeerFinderDeps) {
    this.#deps = deps
  }

  /**
   * Where the node listens: `registered`, with the incarnation that registered it (0 when that is not known), unless a
   * process at least as new has answered elsewhere.
   */
  addressOf(nodeId: NodeId, registered: string, incarnation: Incarnation): string {
    const found = this.#found.get(nodeId)
    return found !== undefined && found.incarnation >= incarnation ? found.peerAddress : registered
  }

  /**
   * Asks every address once, and where the `missing` listened last, by id; `onFound` runs for each answer that is news. Never
   * rejects. Who has replaced a missing node's directory by an empty one learns from the question that its cluster lives.
   */
  async ask(missing: ReadonlyMap<NodeId, string>, onFound: () => void): Promise<void> {
    const { transport, identity, addresses, own, logger } = this.#deps
    const { clusterId } = identity.document
    const sought = new Map<string, NodeId | undefined>(addresses.map((address) => [address, undefined]))
    for (const [nodeId, address] of missing) sought.set(address, nodeId)
    await Promise.all(
      Array.from(sought, async ([address, seeks]) => {
        const question = encodeJoinMessage({ token: MEMBERS_TOKEN, clusterId, ...(seeks && { seeks }), ...own })
        try {
          const answer = decodeAnswer(await transport.ask(address, question, ASK_TIMEOUT_MS))
          if (answer.kind === 'begin') this.#onFound(answer.member, onFound)
        } catch (error) {
          logger.debug('peer-not-found', { address, error: String(error) })
        }
      }),
    )
  }

  /** Other nodes, as they have answered, or others said. */
  found(): Iterable<NodeAddress> {
    return this.#found.values()
  }

  /** Where this node is, and the others are that it was told of: plain data, for {@link learn} elsewhere. */
  places(): NodeAddress[] {
    const { identity, own } = this.#deps
    const { nodeId, incarnation } = identity
    return [{ nodeId, incarnation, peerAddress: own.peerAddress }, ...this.#found.values()]
  }

  /** Another member's {@link places}; `onFound` runs for each that is news. */
  learn(places: readonly NodeAddress[], onFound: () => void): void {
    for (const member of places) this.#onFound(member, onFound)
  }

  #onFound(member: NodeAddress, onFound: () => void): void {
    const { nodeId, incarnation, peerAddress } = member
    const former = this.#found.get(nodeId)
    if (nodeId === this.#deps.identity.nodeId || (former !== undefined && incarnation < former.incarnation)) return
    this.#found.set(nodeId, member)
    if (peerAddress === former?.peerAddress) return
    this.#deps.logger.info('peer-found', { node: nodeId, address: peerAddress })
    onFound()
  }
}

export interface PeerFinderDeps {
  readonly transport: Pick<Transport, 'ask'>
  readonly logger: Logger
  readonly identity: FoundedIdentity
  /** `host:port`, as named by `--join`. */
  readonly addresses: readonly string[]
  readonly own: { readonly peerAddress: string; readonly httpAddress: string; readonly locality: string }
}

const ASK_TIMEOUT_MS = 1_000
/** A member's question asks for no place. */
const MEMBERS_TOKEN = '0'.repeat(32)
