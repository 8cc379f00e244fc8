import type { Version } from '@cordillera/base'
import { SESSION_ENDED, type Session, WriteBlockBuilder } from '@cordillera/ranges'
import type { RangeCall } from '@cordillera/rpc'
import type { SnapshotSource } from '@cordillera/timestamps'
import { OutstandingSequences } from './outstanding.js'
import type { Route } from './route.js'

/** A closing router tells at most this many ranges. The others evict its session later. */
const ENDED_RANGES_MAX = 256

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

  /** Tells the ranges that the session has ended. Resolves when they have answered. */
  async end(routes: Iterable<Route>, rangeCall: RangeCall): Promise<void> {
    const ended: Promise<void>[] = []
    for (const { rangeId, epochVersion, descriptor, leader, hasWritten } of routes) {
      const node = leader.settledNode
      if (!hasWritten || descriptor === undefined || node === 0 || ended.length === ENDED_RANGES_MAX) continue
      // The command has no effect: it is below the floor that its own block raises.
      const builder = new WriteBlockBuilder(epochVersion, this.session)
      builder.transact(this.outstanding.take(), descriptor.start, { step: 'recall' })
      const request = { kind: 'write', rangeId, count: 1, block: builder.take(SESSION_ENDED, this.latestSeen) } as const
      ended.push(
        new Promise((resolve) => {
          if (!rangeCall.send(node, request, () => resolve())) resolve()
        }),
      )
    }
    await Promise.all(ended)
  }
}
