import type { RangeId } from '@cordillera/base'

/** Records of one stream keep their order. Different streams overtake each other. */
export type StreamId = number | string

const KINDS = 8

export const Stream = {
  appends: (rangeId: RangeId): StreamId => rangeId * KINDS,
  writes: (rangeId: RangeId): StreamId => rangeId * KINDS + 1,
  reads: (rangeId: RangeId): StreamId => rangeId * KINDS + 2,
  chunks: (snapshotId: number): StreamId => snapshotId * KINDS + 3,
  replies: (bytes: number): StreamId => sizeClassOf(bytes) * KINDS + 4,
  rpcReplies: (bytes: number): StreamId => sizeClassOf(bytes) * KINDS + 5,
  rpcRequests: (method: string): StreamId => method,
}

/** The streams of all ranges, or of all snapshots, form a group. It has the id of stream 0. */
export function groupOf(stream: StreamId): StreamId {
  return typeof stream === 'number' && stream % KINDS <= 3 ? stream % KINDS : stream
}

/**
 * A record of up to this size is never cut, and never waits for a large one of another stream.
 * Heartbeats, votes and typical gets fit.
 */
export const SMALL_RECORD_BYTES = 4 * 1024

/**
 * Replies of similar size share a stream. With a stream each, dozens of large ones would get their
 * turn before the next append or smaller reply.
 */
function sizeClassOf(bytes: number): number {
  return bytes <= SMALL_RECORD_BYTES / 2 ? 0 : bytes <= 512 * 1024 ? 1 : 2
}

/** The memory of a waiting record's objects. It can be twenty times that of a tiny reply. */
const RECORD_OVERHEAD_BYTES = 512

export interface WaitingRecord {
  /** A frame that holds only this record. */
  readonly frame: Uint8Array
  /** How much of the frame has left in fragments. */
  sentBytes: number
}

/**
 * The data that waits for room in a link's window. Streams are served round-robin, record by
 * record, in two rotations: one for streams whose next record is small, and one for the others.
 *
 * Like the streams of HTTP/2, this keeps bulk data from blocking later messages.
 */
export class SendBacklog {
  /** The memory that the records hold. */
  bytes = 0
  onBytes = (_stream: StreamId, _more: number): void => {}
  /** No queue is empty, and each stream is in one rotation. */
  readonly #queues = new Map<StreamId, WaitingRecord[]>()
  readonly #rotations = { small: new Set<StreamId>(), large: new Set<StreamId>() }

  get isEmpty(): boolean {
    return this.#queues.size === 0
  }

  has(stream: StreamId): boolean {
    return this.#queues.has(stream)
  }

  add(stream: StreamId, frame: Uint8Array): WaitingRecord {
    const record = { frame, sentBytes: 0 }
    const bytes = frame.length + RECORD_OVERHEAD_BYTES
    this.bytes += bytes
    this.onBytes(stream, bytes)
    const queue = this.#queues.get(stream)
    if (queue !== undefined) queue.push(record)
    else {
      this.#queues.set(stream, [record])
      this.#rotationOf(record).add(stream)
    }
    return record
  }

  /** The same record until {@link shift} removes it. */
  peek(size: 'small' | 'large'): WaitingRecord | undefined {
    const [stream] = this.#rotations[size]
    return stream === undefined ? undefined : this.#queues.get(stream)![0]
  }

  shift(size: 'small' | 'large'): void {
    const [stream] = this.#rotations[size]
    const queue = this.#queues.get(stream!)!
    const bytes = queue.shift()!.frame.length + RECORD_OVERHEAD_BYTES
    this.bytes -= bytes
    this.onBytes(stream!, -bytes)
    this.#rotations[size].delete(stream!)
    if (queue.length === 0) this.#queues.delete(stream!)
    else this.#rotationOf(queue[0]!).add(stream!)
  }

  clear(): void {
    while (!this.isEmpty) this.shift(this.#rotations.small.size > 0 ? 'small' : 'large')
  }

  #rotationOf({ frame }: WaitingRecord): Set<StreamId> {
    return frame.length <= SMALL_RECORD_BYTES ? this.#rotations.small : this.#rotations.large
  }
}
