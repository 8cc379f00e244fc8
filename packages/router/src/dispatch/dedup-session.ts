import { type CurrentProtocol, FIRST_PROTOCOL, isClientId, type Version } from '@cordillera/base'
import { type DedupSessionId, WriteBlockBuilder } from '@cordillera/ranges'
import type { SnapshotSource } from '@cordillera/timestamps'
import { OutstandingSequences } from './outstanding-sequences.js'

/** Larger blocks use another builder, so that the kept one stays small. */
const KEPT_BUILDER_BYTES_MAX = 64 * 1024

/**
 * Gives each write of a router its session and a sequence number, so that a range's dedup table
 * recognizes retries. These are the client sessions of the Raft thesis (section 6.3), except that a
 * router needs no request to register its session.
 */
export class DedupSession {
  readonly outstanding = new OutstandingSequences()
  readonly session: DedupSessionId
  /** The protocol of the session's write blocks. */
  readonly protocol: CurrentProtocol
  /** The newest timestamp known to have been issued. It never falls. */
  latestSeen: Version
  #builder: WriteBlockBuilder | undefined
  /** Lives until a full garbage collection, which a new buffer for each block would only hasten. */
  #largeBuilder: WeakRef<WriteBlockBuilder> | undefined

  constructor(session: DedupSessionId, latestSeen: Version = 0, protocol = FIRST_PROTOCOL) {
    this.protocol = protocol
    this.session = session
    this.latestSeen = latestSeen
  }

  /** True for a client that has not reached its cluster yet. */
  get lacksTimestamp(): boolean {
    return this.latestSeen === 0 && isClientId(this.session.nodeId)
  }

  /** Returns an empty builder for a block of about `bytes`. It is valid until the next call. */
  builder(epochVersion: number, bytes: number): WriteBlockBuilder {
    const protocol = this.protocol.current
    if (bytes > KEPT_BUILDER_BYTES_MAX) {
      let large = this.#largeBuilder?.deref()
      if (large?.protocol !== protocol) {
        large = new WriteBlockBuilder(epochVersion, this.session, bytes, protocol)
        this.#largeBuilder = new WeakRef(large)
      }
      return large.reset(epochVersion)
    }
    if (this.#builder?.protocol !== protocol) {
      this.#builder = new WriteBlockBuilder(epochVersion, this.session, undefined, protocol)
    }
    return this.#builder.reset(epochVersion)
  }

  /** Tries to raise `latestSeen` to a fresh timestamp. `done` runs even if that fails. */
  renewTime(snapshots: SnapshotSource, deadlineMs: number, done: () => void): void {
    snapshots.open(0, deadlineMs, (error, at) => {
      if (error === undefined) {
        snapshots.close(at, false)
        this.latestSeen = Math.max(this.latestSeen, at)
      }
      done()
    })
  }
}
