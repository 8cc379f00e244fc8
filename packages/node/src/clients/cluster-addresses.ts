import { type Clock, CordilleraError, hasCode, type Logger, type NodeId, sleep, type Timer } from '@cordillera/base'
import type { Calls, PeerLinks, Transport } from '@cordillera/rpc'
import type { NodeAddress } from '../joining/join-messages.js'
import { ADDRESSES, decodeWelcome, GREETING } from './client-messages.js'

export interface ClusterAddressesDeps {
  /** At least one seed, as `host:port`. */
  readonly addresses: readonly string[]
  readonly transport: Pick<Transport, 'ask'>
  readonly calls: Calls
  readonly links: Pick<PeerLinks, 'isUp' | 'setPeers'>
  readonly clock: Clock
  readonly logger: Logger
  /** The cluster that the client knew is gone for good. */
  onReplaced(error: CordilleraError): void
}

const GREETING_MS = 2_000
const RETRY_MS = 100
const REFRESH_MS = 10_000
const REFRESH_IF_MISSING_MS = 1_000

/**
 * Tracks the addresses of a cluster's nodes for a client. It starts from the seed addresses, then
 * polls connected nodes. If the cluster moves, one unchanged address is enough to find it again.
 */
export class ClusterAddresses {
  readonly #deps: ClusterAddressesDeps
  #clusterId = ''
  #members: readonly NodeAddress[] = []
  /** Nodes that came back with older data than this client has seen. */
  readonly #outdated = new Set<NodeId>()
  #askedAtMs = Number.NEGATIVE_INFINITY
  #turn = 0
  #timer: Timer | undefined
  #isClosed = false

  constructor(deps: ClusterAddressesDeps) {
    this.#deps = deps
  }

  /**
   * Resolves to the cluster id once a node answers. Rejects with `HANDSHAKE_REFUSED` for a wrong
   * certificate or TLS setting, with `UNAUTHENTICATED`, or with `UNAVAILABLE` at the deadline.
   */
  async find(deadlineMs: number): Promise<string> {
    const { clock, addresses } = this.#deps
    for (;;) {
      const error = await this.#greet()
      if (error === undefined) break
      if (isPermanent(error)) throw error
      if (clock.now() >= deadlineMs || this.#isClosed) {
        const detail = `no cluster node answers at ${addresses.join(', ')}: ${messageOf(error)}`
        throw new CordilleraError('UNAVAILABLE', { detail, cause: error })
      }
      await sleep(clock, RETRY_MS)
    }
    this.#watch()
    return this.#clusterId
  }

  /** Connects to all known nodes. Call `links.identify` first. */
  dial(): void {
    if (this.#isClosed) return
    this.#deps.links.setPeers(new Map(this.#members.map(({ nodeId, peerAddress }) => [nodeId, peerAddress])))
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

  onUp(node: NodeId): void {
    this.#outdated.delete(node)
  }

  refreshSoon(): void {
    this.#askedAtMs = Number.NEGATIVE_INFINITY
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  /** Greets all known addresses and takes the first answer. Resolves to an error if all fail. */
  async #greet(): Promise<unknown> {
    const { addresses, transport } = this.#deps
    const known = new Set([...addresses, ...this.#members.map(({ peerAddress }) => peerAddress)])
    const foreign = new Set<string>()
    const asked = Array.from(known, async (address) => {
      const welcome = decodeWelcome(await transport.ask(address, GREETING, GREETING_MS))
      if (this.#clusterId !== '' && welcome.clusterId !== this.#clusterId) {
        foreign.add(address)
        throw new CordilleraError('UNAVAILABLE', { detail: `${address} now belongs to another cluster` })
      }
      return welcome
    })
    try {
      const { clusterId, members } = await Promise.any(asked)
      this.#clusterId = clusterId
      this.#members = members
      return undefined
    } catch (error) {
      // One address may have been reused while the cluster is down.
      if (addresses.every((address) => foreign.has(address)) || 2 * foreign.size > known.size) {
        this.#deps.onReplaced(replaced(`another cluster now answers at ${[...foreign].join(', ')}`))
      }
      const errors: unknown[] = error instanceof AggregateError ? error.errors : [error]
      return errors.find(isPermanent) ?? errors[0]
    }
  }

  #watch(): void {
    const { clock, links, logger } = this.#deps
    this.#timer = clock.after(REFRESH_IF_MISSING_MS, () => {
      const isMissing = this.#members.some(({ nodeId }) => !links.isUp(nodeId))
      if (!isMissing && clock.now() - this.#askedAtMs < REFRESH_MS) return this.#watch()
      this.#askedAtMs = clock.now()
      this.#refresh()
        .catch((error) => logger.debug('addresses-unknown', { error: messageOf(error) }))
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
      this.#members = await this.#deps.calls.ask(node, ADDRESSES, null)
    }
    this.dial()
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
  return ['certificate', 'needs-tls', 'no-tls'].includes(String(reason))
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}
