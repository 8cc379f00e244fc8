import type { Clock, Logger, Random } from '@cordillera/base'
import type { ReplicaObserver, ReplicasLimits } from '@cordillera/replicas'
import type { Transport } from '@cordillera/rpc'
import type { Disk, StateEngine, StateStoreOptions, SyncSample } from '@cordillera/storage'

/** What a node is told; parsed and complete. */
export interface NodeConfig {
  /** `host:port` at which other nodes reach this one. */
  readonly peerAddress: string
  /** `host:port` of the HTTP API, for people and other nodes' lists; empty when there is none. */
  readonly httpAddress: string
  readonly founding: FoundingConfig
  /** Failure domains, outermost first, as given: `region=a,zone=b`. */
  readonly locality: string
  readonly replicas: ReplicasLimits
  /** Each range that is led here is compared with its other replicas about this often; see `RangeScrub`. */
  readonly scrubMs: number
  readonly log: { readonly segmentBytes: number; readonly cacheBytesMax?: number }
  /** A batch of the log that was durable before this start. */
  readonly knownBatch?: number
  readonly state?: Pick<StateStoreOptions, 'flushPartBytesMax' | 'memoryBytesMax'>
  /** The version of the program, for people. */
  readonly version: string
}

/**
 * What to do with an empty directory. If the directory has an identity, `addresses` are only used
 * to find members.
 */
export type FoundingConfig =
  | {
      readonly kind: 'init'
      readonly nodes: number
      readonly ranges: number
      readonly evidence: FoundingEvidence
      /** How long members of a former cluster have to ask for this node before it founds another one. */
      readonly listenMs: number
      readonly addresses: readonly string[]
    }
  | { readonly kind: 'join'; readonly addresses: readonly string[] }
  | { readonly kind: 'none' }

/**
 * The evidence that a founder needs before it founds a cluster. It cannot tell a new node from one
 * that lost its disk, but other nodes can.
 *
 * - `none`: nothing.
 * - `others`: another node has asked for a place, and every address that either of them was told of
 *   belongs to an empty node.
 * - `list`: the same, for a founder that was chosen by its place in a list that all nodes have.
 */
export type FoundingEvidence = 'none' | 'others' | 'list'

/** Everything a node touches outside of itself. The simulator hands in the same node other ports. */
export interface NodePorts {
  readonly clock: Clock
  readonly random: Random
  /** Where the identity is kept. */
  readonly identityDisk: Disk
  /** Where the segments of the Raft log are kept; nothing else is in it. */
  readonly logDisk: Disk
  /**
   * Opens the state database. Rejects with `STATE_DAMAGED` when it is damaged, or is missing though the
   * directory has an identity. `anew`: puts it aside, closed or not, and opens an empty one.
   */
  readonly openEngine: (how: { readonly anew: boolean }) => Promise<StateEngine>
  readonly transport: Transport
  readonly logger: Logger
  readonly observer?: NodeObserver
}

/** Measurements as they happen; must return quickly and not throw. */
export interface NodeObserver {
  onLogSync?(sample: SyncSample): void
  /** Why the node does not belong to a cluster yet, in words. */
  onWaiting?(reason: string): void
  readonly replicas?: ReplicaObserver
}
