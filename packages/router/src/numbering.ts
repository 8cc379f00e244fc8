import type { Version } from '@cordillera/base'
import type { Session } from '@cordillera/ranges'
import type { SnapshotSource } from '@cordillera/timestamps'
import { OutstandingSequences } from './outstanding.js'

/** How a router numbers its writes, so that ranges recognize copies: see `DedupTable` of ranges. */
export class Numbering {
  readonly outstanding = new OutstandingSequences()
  readonly session: Session
  /** The latest timestamp that the router knows to have been given out. */
  latestSeen: Version

  constructor(session: Session, latestSeen: Version = 0) {
    this.session = session
    this.latestSeen = latestSeen
  }

  /** Raises `latestSeen` to a new timestamp if the oracle answers; `done` runs either way. */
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
