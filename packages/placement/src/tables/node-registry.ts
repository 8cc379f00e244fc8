import {
  type Clock,
  type Key,
  type Logger,
  type NodeId,
  prefixEnd,
  promised,
  WEIGHT_MAX,
  WEIGHT_MIN,
} from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import { type Router, tryParseJson } from '@cordillera/router'
import { type Infer, schema } from '@cordillera/rpc'
import * as v from 'valibot'

export type Registration = Infer<typeof registrationSchema>
export type RegisteredNode = Omit<Registration, 'incarnation'> & { readonly weight?: number }

const registrationSchema = v.object({
  nodeId: schema.nodeId,
  incarnation: schema.id,
  peerAddress: v.string(),
  httpAddress: v.string(),
  etcdAddress: v.optional(v.string()),
  locality: v.string(),
  /** Only for the later processes of a machine: the id of its first node, and its cores. */
  machine: v.optional(schema.nodeId),
  cores: v.optional(schema.id),
  /** Unknown for an initial node that has not registered yet. */
  release: v.optional(v.object({ name: v.string(), newest: schema.id })),
})

const weightSchema = v.object({
  nodeId: schema.nodeId,
  weight: v.pipe(v.number(), v.minValue(WEIGHT_MIN), v.maxValue(WEIGHT_MAX)),
})

/** The nodes of the cluster, as far as this node knows them. */
export interface ClusterMembers {
  registered(): readonly RegisteredNode[]
  /** Includes nodes that have joined but are not registered yet. */
  nodeIds(): readonly NodeId[]
  /** The id of the first node on the same machine. */
  machineOf(nodeId: NodeId): NodeId
}

export interface NodeRegistryDeps {
  readonly router: Pick<Router, 'put' | 'scan'>
  readonly clock: Clock
  readonly logger: Logger
}

/** Outlasts an election in the system range. */
const TIMEOUT_MS = 5_000
/** About one election timeout, because a failure usually means that there is no leader. */
const REGISTRATION_PAUSE_MS = 1_000
/** One scan reads the whole registry, so this is far above the size of any real cluster. */
const NODES_MAX = 10_000
const PREFIX = systemKey('node')

/**
 * The nodes' addresses, in the rows `node/<id>`. A node registers at every start, unless it is
 * standalone. It writes only its own row, and its starts are ordered, so it needs no
 * compare-and-set.
 *
 * The weight of a machine is in `node/<id>/weight`, so that the same scan reads it. A start with a
 * weight and a command both overwrite that row.
 */
export class NodeRegistry {
  readonly #deps: NodeRegistryDeps
  #known: readonly Registration[] = []
  #weights = new Map<NodeId, number>()
  #readsBegun = 0
  #newestRead = 0
  #isReading = false
  #queued: (() => void) | undefined
  #isClosed = false

  constructor(deps: NodeRegistryDeps) {
    this.#deps = deps
  }

  /** The result of the last successful read. */
  known(): readonly Registration[] {
    return this.#known
  }

  /** Undefined if the machine had never been given a weight at the last successful read. */
  weightOf(machine: NodeId): number | undefined {
    return this.#weights.get(machine)
  }

  /** Rejects like a put. */
  async setWeight(nodeId: NodeId, weight: number): Promise<void> {
    const { router, clock } = this.#deps
    await promised((done) => router.put(weightKey(nodeId), encode({ nodeId, weight }), clock.now() + TIMEOUT_MS, done))
  }

  /**
   * Retries in the background until the rows are durable or the registry is closed. The weight goes
   * first, so that placement never sees a joining node without it.
   */
  register(registration: Registration, onDone: () => void, weight?: number): void {
    const { nodeId } = registration
    const putRegistration = (): void =>
      this.#putUntilDone(systemKey('node', nodeId), encode(registration), () => {
        this.#deps.logger.info('node-registered', { nodeId })
        onDone()
      })
    if (weight === undefined) putRegistration()
    else this.#putUntilDone(weightKey(nodeId), encode({ nodeId, weight }), putRegistration)
  }

  #putUntilDone(key: Key, value: Uint8Array, onDone: () => void): void {
    const { router, clock, logger } = this.#deps
    const attempt = (): void => {
      if (this.#isClosed) return
      router.put(key, value, clock.now() + TIMEOUT_MS, (error) => {
        if (this.#isClosed) return
        if (error === undefined) onDone()
        else {
          // The write is idempotent, so even an unknown outcome is safe to retry.
          logger.debug('registration-retried', { code: error.code })
          clock.after(REGISTRATION_PAUSE_MS, attempt)
        }
      })
    }
    attempt()
  }

  /**
   * Calls `onRead` only on success. A read in flight may miss the newest rows, so a call during
   * that read queues another one. Only the last queued `onRead` runs.
   */
  refresh(onRead: () => void): void {
    if (this.#isReading) this.#queued = onRead
    if (this.#isReading || this.#isClosed) return
    this.#queued = undefined
    this.#isReading = true
    const { clock, logger } = this.#deps
    this.read(clock.now() + TIMEOUT_MS).then(
      () => {
        this.#isReading = false
        if (this.#isClosed) return
        onRead()
        if (this.#queued !== undefined) this.refresh(this.#queued)
      },
      (error) => {
        this.#isReading = false
        logger.debug('registry-not-read', { error: String(error) })
      },
    )
  }

  /** Updates {@link known}. Rejects like a scan. */
  async read(deadlineMs: number): Promise<void> {
    const span = { start: PREFIX, end: prefixEnd(PREFIX)! }
    const plan = { ...span, reverse: false, limit: NODES_MAX, values: true, bytesMax: 8 << 20, at: 0 }
    const number = ++this.#readsBegun
    const { entries } = await this.#deps.router.scan({ skipsSnapshot: true, ...plan }, deadlineMs)
    if (this.#isClosed || number < this.#newestRead) return
    this.#newestRead = number
    this.#known = entries.flatMap((entry) => tryReadRegistration(entry.key, entry.value) ?? [])
    this.#weights = new Map()
    for (const { key, value } of entries) {
      const row = key.endsWith('weight') ? tryParseJson(value) : undefined
      if (v.is(weightSchema, row) && key === weightKey(row.nodeId)) this.#weights.set(row.nodeId, row.weight)
    }
  }

  close(): void {
    this.#isClosed = true
  }
}

function weightKey(nodeId: NodeId): Key {
  return systemKey('node', nodeId, 'weight')
}

function encode(row: object): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(row))
}

/** Returns undefined for a malformed row, or one stored under another node's key. */
function tryReadRegistration(key: Key, value: Uint8Array): Registration | undefined {
  const { success, output } = v.safeParse(registrationSchema, tryParseJson(value))
  return success && key === systemKey('node', output.nodeId) ? output : undefined
}
