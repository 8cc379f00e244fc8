import {
  CLIENT_IDS_FROM,
  type Clock,
  CordilleraError,
  type Key,
  type Logger,
  type NodeId,
  type Random,
  type RangeId,
  type Version,
} from '@cordillera/base'
import { StoredSpans } from '@cordillera/range-operations'
import { Router } from '@cordillera/router'
import {
  type Call,
  Calls,
  type PeerHandlers,
  PeerLinks,
  RangeDirectory,
  refusingHandlers,
  type Transport,
} from '@cordillera/rpc'
import { type Snapshots, TimestampClient } from '@cordillera/timestamps'
import { NEW_TIMESTAMP, RANGES } from './client-messages.js'
import { ClusterAddresses } from './cluster-addresses.js'

/**
 * A cluster's client without a node: the same router that nodes have, over links to them.
 *
 * It learns the ranges and their leaders, and sends straight to those; it asks the oracle itself, and so its snapshots hold the safe
 * point as a node's do, for a minute at most after it has gone. It numbers its writes in one session,
 * and gives that back to the ranges when it closes.
 */
export interface ClientPorts {
  /** Need not listen. */
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
}

/** Clients do not restart. Each one has a new id. */
const INCARNATION = 1
const RETRY_MS = 50
/** How often ranges are asked for. */
const RANGES_PAUSE_MS = 50
const RELEASE_MS = 500

export class ClusterClient {
  readonly snapshots: Snapshots
  readonly spans: StoredSpans
  readonly #ports: ClientPorts
  readonly #links: PeerLinks
  readonly #calls: Calls
  readonly #addresses: ClusterAddresses
  readonly #timestamps: TimestampClient
  readonly #ranges: RangeDirectory
  readonly #id: NodeId
  #router: Router | undefined
  #rangesAtMs = Number.NEGATIVE_INFINITY
  #isLeaving = false
  #failure: Error | undefined
  #onUp: () => void = () => {}

  /**
   * Resolves once the cluster serves this client. Rejects with HANDSHAKE_REFUSED (details: `reason`), or with UNAVAILABLE when that
   * does not come to pass within `timeoutMs`; nothing is left open then.
   */
  static async connect(addresses: readonly string[], timeoutMs: number, ports: ClientPorts): Promise<ClusterClient> {
    const client = new ClusterClient(addresses, ports)
    try {
      await client.#begin(ports.clock.now() + timeoutMs)
      return client
    } catch (error) {
      await client.close()
      throw error
    }
  }

  private constructor(addresses: readonly string[], ports: ClientPorts) {
    const { transport, clock, random, logger } = ports
    this.#ports = ports
    this.#id = clientId(random)
    this.#links = new PeerLinks({ transport, clock, logger, durableBatch: () => 0, handlers: this.#handlers() })
    const calls = new Calls(this.#id, this.#links)
    this.#calls = calls
    this.#addresses = new ClusterAddresses({ addresses, transport, links: this.#links, calls, clock, logger })
    this.spans = new StoredSpans({ calls, clock, nodes: () => this.#addresses.up() })
    this.#ranges = new RangeDirectory({
      rangeCall: {
        self: this.#id,
        isUp: (node) => this.#links.isUp(node),
        send: (node, request, onReply) => this.#links.call(node, request, onReply),
      },
      clock,
      random,
      onMissing: (key) => this.#onMissing(key),
      onLost: (rangeId) => this.#onLost(rangeId),
    })
    this.#timestamps = new TimestampClient({ ranges: this.#ranges, clock })
    this.snapshots = this.#timestamps.snapshots
  }

  get router(): Router {
    return this.#router!
  }

  /** Why it serves no more, when that was not asked for. */
  get failure(): Error | undefined {
    return this.#failure
  }

  /** Answers whatever waits as if its deadline had passed, and leaves nothing open. Idempotent. */
  async close(): Promise<void> {
    if (!this.#isLeaving) {
      this.#isLeaving = true
      if (this.#router !== undefined) await this.#releaseSession(this.#router)
      this.#addresses.close()
      this.#timestamps.close()
      this.#router?.close()
    }
    await this.#links.close()
  }

  async #begin(deadlineMs: number): Promise<void> {
    const { random, clock } = this.#ports
    await this.#links.start()
    const clusterId = await this.#addresses.find(deadlineMs)
    const identity = { clusterId, nodeId: this.#id, incarnation: INCARNATION }
    this.#links.identify(identity, { recoveredBatch: 0, nonce: random.u32() })
    this.#addresses.dial()
    let begunAt: Version
    for (;;) {
      try {
        begunAt = await this.#ask(NEW_TIMESTAMP, null)
        break
      } catch (error) {
        if (clock.now() >= deadlineMs || this.#isLeaving) throw error
        await this.#pause()
      }
    }
    this.#router = this.#newRouter(begunAt)
    this.#timestamps.start(begunAt)
    // If nobody tells now, whoever needs to know asks again.
    this.#onMissing('')
  }

  /** Ends early when a node is connected. */
  #pause(): Promise<void> {
    return new Promise((resolve) => {
      this.#onUp = resolve
      this.#ports.clock.after(RETRY_MS, resolve)
    })
  }

  /** Tells ranges and the oracle that they may drop the client's session and snapshots. */
  #releaseSession(router: Router): Promise<void> {
    const { clock } = this.#ports
    return new Promise((resolve) => {
      const timer = clock.after(RELEASE_MS, resolve)
      void Promise.all([this.#timestamps.leave(), router.endSession()]).then(() => {
        timer.cancel()
        resolve()
      })
    })
  }

  #newRouter(latestSeen: Version): Router {
    const { clock, random, logger } = this.#ports
    const { snapshots } = this
    return new Router({ ranges: this.#ranges, incarnation: INCARNATION, latestSeen, snapshots, clock, random, logger })
  }

  // --- ranges ---

  #onLost(rangeId: RangeId): void {
    for (const descriptor of this.router.descriptors()) {
      if (descriptor.rangeId === rangeId) this.#onMissing(descriptor.start)
    }
  }

  #onMissing(key: Key): void {
    const { clock, logger } = this.#ports
    if (this.#isLeaving || clock.now() - this.#rangesAtMs < RANGES_PAUSE_MS) return
    this.#rangesAtMs = clock.now()
    this.#learnRanges(key).catch((error) => logger.debug('ranges-unknown', { error: String(error) }))
  }

  /** Of one node, each time another. */
  async #learnRanges(key: Key): Promise<void> {
    const ranges = await this.#ask(RANGES, key)
    const { router } = this
    router.learn(ranges.map(({ descriptor }) => descriptor))
    for (const { descriptor, leader } of ranges) {
      // Whoever has answered here as a leader knows better.
      if (router.leaderOf(descriptor.rangeId) === 0) this.#ranges.learnLeader(descriptor.rangeId, leader)
    }
  }

  // --- nodes ---

  async #ask<Request, Reply>(call: Call<Request, Reply>, request: Request): Promise<Reply> {
    const node = this.#addresses.nextUp()
    if (node === undefined) throw new CordilleraError('UNAVAILABLE', { detail: 'no node is connected' })
    return this.#calls.ask(node, call, request)
  }

  /** Nodes ask nothing of clients. */
  #handlers(): PeerHandlers {
    return {
      ...refusingHandlers,
      onLinkUp: (node: NodeId) => {
        this.#ports.logger.debug('node-connected', { node })
        this.#onUp()
      },
      onFatal: (error) => this.fail(error),
    }
  }

  fail(error: unknown): void {
    this.#failure ??= error instanceof Error ? error : new Error(String(error))
    this.#ports.logger.error('client-failed', { error: String(error) })
    void this.close()
  }
}

/** Of at least 50 random bits. */
function clientId(random: Random): NodeId {
  return CLIENT_IDS_FROM + random.u32() + 2 ** 32 * random.below(2 ** 20)
}
