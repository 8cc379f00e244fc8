import { type CurrentProtocol, FIRST_PROTOCOL, isClientId, type Version } from '@cordillera/base'
import type { Session } from '@cordillera/ranges'
import type { SnapshotSource } from '@cordillera/timestamps'
import { OutstandingSequences } from './outstanding.js'

/** Identifies a router's writes, so that a range's dedup table recognizes retries. */
export class Numbering {
  readonly outstanding = new OutstandingSequences()
  readonly session: Session
  /** The protocol of the session's write blocks. */
  readonly protocol: CurrentProtocol
  /** The newest timestamp known to have been issued. It never falls. */
  latestSeen: Version

  constructor(session: Session, latestSeen: Version = 0, protocol = FIRST_PROTOCOL) {
    this.protocol = protocol
    this.session = session
    this.latestSeen = latestSeen
  }

  /** True for a client that has not reached its cluster yet. */
  get lacksTimestamp(): boolean {
    return this.latestSeen === 0 && isClientId(this.session.nodeId)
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
