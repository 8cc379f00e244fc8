import type { Incarnation, NodeId } from '@cordillera/base'

/** Identifies one start of a node. */
export interface Life {
  readonly incarnation: Incarnation
  /** The last batch that recovery found in the log. */
  readonly recoveredBatch: number
  /** Random. Distinguishes two processes that started from copies of one directory. */
  readonly nonce: number
}

interface Known {
  life: Life
  durableBatch: number
}

/**
 * Detects peers that have lost durable state (decision 0005).
 *
 * A node forgets votes and acknowledgements if its directory is restored from a backup or cloned,
 * or if the synced tail of its log is destroyed. That can elect two leaders in one term, lose
 * committed entries, or reuse operation ids. The node cannot notice this itself, but its peers can,
 * because every frame carries the sender's last durable batch. See also Alagappan et al.,
 * "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018.
 *
 * The history is only in memory. A rollback goes unnoticed if all peers restart as well.
 */
export class PeerLives {
  readonly #known = new Map<NodeId, Known>()

  /** Records the boot, or returns the reason why it contradicts the node's history. */
  begin(node: NodeId, life: Life): string | undefined {
    const known = this.#known.get(node)
    const contradiction = known && contradictionOf(known, life)
    if (contradiction !== undefined) return contradiction
    const durableBatch = Math.max(known?.durableBatch ?? 0, life.recoveredBatch)
    this.#known.set(node, { life, durableBatch })
    return undefined
  }

  onDurable(node: NodeId, batch: number): void {
    const known = this.#known.get(node)
    if (known !== undefined && batch > known.durableBatch) known.durableBatch = batch
  }
}

function contradictionOf({ life, durableBatch }: Known, next: Life): string | undefined {
  if (next.incarnation < life.incarnation) {
    return `start ${life.incarnation} was met before, and this one says it is start ${next.incarnation}`
  }
  if (next.incarnation === life.incarnation) {
    return next.nonce === life.nonce ? undefined : `another process says that it is start ${next.incarnation} too`
  }
  if (next.recoveredBatch >= durableBatch) return undefined
  return `its log was durable through batch ${durableBatch}, and start ${next.incarnation} found ${next.recoveredBatch}`
}
