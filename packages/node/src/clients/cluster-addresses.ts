import { type Clock, CordilleraError, type Logger, type NodeId, sleep, type Timer } from '@cordillera/base'
import type { Calls, PeerLinks, Transport } from '@cordillera/rpc'
import type { NodeAddress } from '../joining/join-messages.js'
import { ADDRESSES, decodeWelcome, GREETING, type Welcome } from './client-messages.js'

/**
 * Where the nodes of a cluster listen, as a client knows it: first from whoever answers at the addresses that it was given, then from
 * the nodes that it is connected to, again and again. A cluster that comes back elsewhere is found through any node whose address
 * is still what somebody said last.
 */
export interface ClusterAddressesDeps {
  /** `host:port`, as they were given; one at least. */
  readonly addresses: readonly string[]
  readonly transport: Pick<Transport, 'ask'>
  readonly calls: Calls
  readonly links: Pick<PeerLinks, 'isUp' | 'setPeers'>
  readonly clock: Clock
  readonly logger: Logger
}

const GREETING_MS = 2_000
const RETRY_MS = 100
/** How often nodes are asked, and how often while one that should be there is not connected. */
const REFRESH_MS = 10_000
const MISSING_MS = 1_000

export class ClusterAddresses {
  readonly #deps: ClusterAddressesDeps
  #clusterId = ''
  #members: readonly NodeAddress[] = []
  #askedAtMs = Number.NEGATIVE_INFINITY
  #turn = 0
  #timer: Timer | undefined
  #isClosed = false

  constructor(deps: ClusterAddressesDeps) {
    this.#deps = deps
  }

  /**
   * Resolves with the cluster's id once a node has answered. Rejects with HANDSHAKE_REFUSED when one does not want this client
   * (another secret, another version), and with UNAVAILABLE when none has answered by the deadline.
   */
  async find(deadlineMs: number): Promise<string> {
    const { clock, addresses } = this.#deps
    for (;;) {
      const error = await this.#greet()
      if (error === undefined) break
      if (isFinal(error)) throw error
      if (clock.now() >= deadlineMs || this.#isClosed) {
        const detail = `no node of a cluster answers at ${addresses.join(', ')}: ${messageOf(error)}`
        throw new CordilleraError('UNAVAILABLE', { detail, cause: error })
      }
      await sleep(clock, RETRY_MS)
    }
    this.#watch()
    return this.#clusterId
  }

  /** Has the nodes found dialled. To be called once the links know who this client is. */
  dial(): void {
    if (this.#isClosed) return
    this.#deps.links.setPeers(new Map(this.#members.map(({ nodeId, peerAddress }) => [nodeId, peerAddress])))
  }

  /** The nodes that are connected. */
  up(): NodeId[] {
    return this.#members.map(({ nodeId }) => nodeId).filter((nodeId) => this.#deps.links.isUp(nodeId))
  }

  /** One of them, each in its turn; undefined: there is none. */
  nextUp(): NodeId | undefined {
    const up = this.up()
    return up[this.#turn++ % Math.max(1, up.length)]
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  /** Asks at every address that is known; the first answer counts. Resolves to why there was none. */
  async #greet(): Promise<unknown> {
    const { addresses, transport } = this.#deps
    const known = new Set([...addresses, ...this.#members.map(({ peerAddress }) => peerAddress)])
    const asked = Array.from(known, async (address) => {
      const welcome = decodeWelcome(await transport.ask(address, GREETING, GREETING_MS))
      if (this.#clusterId !== '' && welcome.clusterId !== this.#clusterId) {
        throw new CordilleraError('UNAVAILABLE', { detail: `${address} now belongs to another cluster` })
      }
      return welcome
    })
    try {
      this.#learn(await Promise.any(asked))
      return undefined
    } catch (error) {
      const errors: unknown[] = error instanceof AggregateError ? error.errors : [error]
      return errors.find(isFinal) ?? errors[0]
    }
  }

  #learn({ clusterId, members }: Welcome): void {
    this.#clusterId = clusterId
    this.#members = members
  }

  #watch(): void {
    const { clock, links, logger } = this.#deps
    this.#timer = clock.after(MISSING_MS, () => {
      const isMissing = this.#members.some(({ nodeId }) => !links.isUp(nodeId))
      if (!isMissing && clock.now() - this.#askedAtMs < REFRESH_MS) {
        this.#watch()
        return
      }
      this.#askedAtMs = clock.now()
      this.#refresh()
        .catch((error) => logger.debug('places-unknown', { error: messageOf(error) }))
        .finally(() => {
          if (!this.#isClosed) this.#watch()
        })
    })
  }

  async #refresh(): Promise<void> {
    const node = this.nextUp()
    if (node === undefined) {
      const error = await this.#greet()
      if (error !== undefined) throw error
    } else {
      const members = await this.#deps.calls.ask(node, ADDRESSES, null)
      this.#learn({ clusterId: this.#clusterId, members })
    }
    this.dial()
  }
}

/** Another secret, or another version: to ask again is of no use. */
function isFinal(error: unknown): boolean {
  if (!(error instanceof CordilleraError) || error.code !== 'HANDSHAKE_REFUSED') return false
  const { reason } = error.details ?? {}
  return reason === 'secret' || reason === 'protocol-version'
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}
