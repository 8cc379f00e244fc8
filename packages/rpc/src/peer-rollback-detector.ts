import type { Incarnation, NodeId } from '@cordillera/base'

/** Identifies one start of a node. */
export interface BootRecord {
  readonly incarnation: Incarnation
  /** The last batch that recovery found in the log. */
  readonly recoveredBatch: number
  /** Random. Distinguishes two processes that started from copies of one directory. */
  readonly nonce: number
}

interface Known {
  boot: BootRecord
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
 * The known states are only in memory. A rollback goes unnoticed if all peers restart as well.
 */
export class PeerRollbackDetector {
  readonly #known = new Map<NodeId, Known>()

  /** Records the boot, or returns the reason why it contradicts the node's history. */
  begin(node: NodeId, boot: BootRecord): string | undefined {
    const known = this.#known.get(node)
    const contradiction = known && contradictionOf(known, boot)
    if (contradiction !== undefined) return contradiction
    const durableBatch = Math.max(known?.durableBatch ?? 0, boot.recoveredBatch)
    this.#known.set(node, { boot, durableBatch })
    return undefined
  }

  onDurable(node: NodeId, batch: number): void {
    const known = this.#known.get(node)
    if (known !== undefined && batch > known.durableBatch) known.durableBatch = batch
  }
}

function contradictionOf({ boot, durableBatch }: Known, next: BootRecord): string | undefined {
  if (next.incarnation < boot.incarnation) {
    return `incarnation ${next.incarnation} connected after incarnation ${boot.incarnation}`
  }
  if (next.incarnation === boot.incarnation) {
    return next.nonce === boot.nonce ? undefined : `another process also claims incarnation ${next.incarnation}`
  }
  if (next.recoveredBatch >= durableBatch) return undefined
  return `its log was durable through batch ${durableBatch}, but now ends at ${next.recoveredBatch}`
}
