import type { LogIndex, ReplicaId, Term } from '@cordillera/base'
import type { Entry } from './entry.js'
import type { Message } from './message.js'

/** Persistent state besides the log (paper, figure 2). The stored `commitIndex` may lag. */
export interface HardState {
  readonly term: Term
  /** The candidate that got our vote in this term, or `NONE`. */
  readonly vote: ReplicaId
  readonly commitIndex: LogIndex
}

/**
 * A batch of work that the group hands out only once. The host must:
 * 1. Pass `entries` and `hardState` to the log before it uses the group again.
 * 2. Send `messages`. They need not wait for the disk.
 * 3. Once step 1 is durable, send `messagesAfterSync` and call `onSynced(syncToken)`.
 * 4. Apply `committed` and call `onApplied`.
 * 5. Read the entries named by `load` into memory and call `onLoaded`.
 */
export interface Ready {
  /** These entries replace the log from the first one's index on. */
  readonly entries: readonly Entry[]
  /** Set if the term or vote changed. With `entries`, also if the commit index is due. */
  readonly hardState: HardState | undefined
  /** True if there is something to write, or if `messagesAfterSync` wait for earlier writes. */
  readonly mustSync: boolean
  /** The argument for `onSynced`. It counts up from 1, and is 0 if `mustSync` is false. */
  readonly syncToken: number
  readonly messages: readonly Message[]
  readonly messagesAfterSync: readonly Message[]
  /** The next entries to apply. They are committed and locally durable. */
  readonly committed: readonly Entry[]
  /** Entries to read from disk, either for a lagging peer or to apply them. */
  readonly load: { readonly from: LogIndex; readonly to: LogIndex; readonly bytesMax: number } | undefined
  /** Peers that need a snapshot. The host sends one to each, then calls `onSnapshotEnded`. */
  readonly snapshots: readonly ReplicaId[]
  /** Set if the term, role or leader changed since the last `Ready`. */
  readonly roleChange: RoleStatus | undefined
}

export interface RoleStatus {
  readonly role: 'follower' | 'pre-candidate' | 'candidate' | 'leader'
  readonly term: Term
  /** `NONE` if the leader is unknown. */
  readonly leader: ReplicaId
}
