import { Buffer } from 'node:buffer'
import {
  ByteWriter,
  CordilleraError,
  type Key,
  type RangeId,
  type ReplicaId,
  retry,
  Semaphore,
  type Version,
} from '@cordillera/base'
import type { ScanEntry } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import type { RangeReply, ScannedReply } from '@cordillera/rpc'
import { type NodeContext, openSnapshot } from './node-context.js'

export interface HashRequest {
  readonly rangeId: RangeId
  readonly replicaId: ReplicaId
  /** The epoch version, which fixes the span. */
  readonly version: number
  /** An open snapshot. Without one, each page has its own, so the hash cannot be compared. */
  readonly at?: Version
}

export interface ReplicaHash {
  readonly appliedIndex: number
  /** SHA-256 in hex. */
  readonly hash: string
}

/** How far a hash has come, so that it can continue in a later turn. */
interface HashProgress {
  readonly hash: ReturnType<NodeContext['sha256']>
  /** The first key of the next page. Undefined for the first page. */
  start: Key | undefined
  /** When to give up on that page. Infinite until its first attempt. */
  deadlineMs: number
}

/** Hashing one page blocks the event loop for a few milliseconds. */
const PAGE_BYTES = 128 << 10
/** Bounds the time of a page of tiny entries in the same way. */
const PAGE_ENTRIES = 1_000
/** A page waits about a minute for a busy store, or for the outcome of a transaction. */
const PAGE_WAIT_MS = 60_000
/**
 * A store refuses scans once its queue is a second long, so an earlier retry would likely fail too.
 */
const OVERLOADED_PAUSE_MS = 1_000

/**
 * Hashes every key, version and value that a local replica holds at a snapshot. Two reads at one
 * version must agree, so different hashes prove that a replica is wrong. The hash does not cover
 * old versions, tombstones or the dedup table.
 */
export class ReplicaHasher {
  readonly #deps: NodeContext
  readonly #turns = new Semaphore(1)

  constructor(deps: NodeContext) {
    this.#deps = deps
  }

  /**
   * Hashes one replica at a time. A replica whose page is refused gives up its turn until it tries
   * again, because one undecided transaction would otherwise hold up the hashes of all ranges.
   * Rejects with `NOT_FOUND` or `UNAVAILABLE`.
   */
  async hash(request: HashRequest): Promise<ReplicaHash> {
    const progress: HashProgress = { hash: this.#deps.sha256(), start: undefined, deadlineMs: Number.POSITIVE_INFINITY }
    const on = (error: unknown) => error instanceof CordilleraError && error.details?.why === 'overloaded'
    const isStopped = () => this.#deps.clock.now() >= progress.deadlineMs
    return retry(this.#deps, { pauseMs: OVERLOADED_PAUSE_MS, on, isStopped }, () =>
      this.#turns.run(() => this.#hashRest(request, progress)),
    )
  }

  async #hashRest(request: HashRequest, progress: HashProgress): Promise<ReplicaHash> {
    const { hash } = progress
    const { start: first, end } = this.#replicaOf(request).descriptor
    for (let start: Key | undefined = progress.start ?? first; start !== undefined;) {
      progress.deadlineMs = Math.min(progress.deadlineMs, this.#deps.clock.now() + PAGE_WAIT_MS)
      const { entries, more } = await this.#page(request, start, end)
      await this.#deps.stateStore.background.run('low', async () => hash.update(encode(entries)))
      start = more ? `${entries[entries.length - 1]!.key}\x00` : undefined
      progress.start = start
      progress.deadlineMs = Number.POSITIVE_INFINITY
    }
    const { appliedIndex } = this.#replicaOf(request).state
    return { appliedIndex, hash: Buffer.from(hash.digest()).toString('hex') }
  }

  #replicaOf({ rangeId, replicaId }: HashRequest): Replica {
    const replica = this.#deps.replicas.replica(rangeId)
    if (replica?.replicaId === replicaId) return replica
    throw new CordilleraError('NOT_FOUND', { detail: `replica ${replicaId} of range ${rangeId} is not active here` })
  }

  async #page(request: HashRequest, start: Key, end: Key | null): Promise<ScannedReply> {
    const { rangeId, version: epochVersion } = request
    const spans = [{ start, end }]
    const at = request.at ?? (await openSnapshot(this.#deps, spans))
    const limits = { reverse: false, limit: PAGE_ENTRIES, bytesMax: PAGE_BYTES, values: true }
    const reply = await new Promise<RangeReply>((resolve) => {
      const span = { start, end, at, isBackground: true, ...limits }
      this.#deps.replicas.execute({ kind: 'scan', rangeId, epochVersion, byFollower: true, ...span }, resolve)
    })
    if (request.at === undefined) this.#deps.snapshots.close(at, false, spans)
    // Throws if the replica was replaced during the scan.
    this.#replicaOf(request)
    if (reply.kind === 'scanned') return reply
    const why = reply.kind === 'refused' ? reply.reason : reply.kind
    const detail = `range ${rangeId} cannot be read at the snapshot: ${why}`
    throw new CordilleraError('UNAVAILABLE', { detail, details: { why } })
  }
}

function encode(entries: readonly ScanEntry[]): Uint8Array {
  const out = new ByteWriter(2 * PAGE_BYTES)
  for (const { key, version, value } of entries) out.key(key).u53(version).bytes(value)
  return out.view()
}
