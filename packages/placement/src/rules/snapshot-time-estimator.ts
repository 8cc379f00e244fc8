import type { NodeId } from '@cordillera/base'
import type { ClusterState } from './cluster-state.js'

/** The snapshots of a forecast that have yet to begin, apart from repairs. */
export class SnapshotTimeEstimator {
  readonly #bytesByReceiver = new Map<NodeId, number>()

  add(to: NodeId, bytes: number): void {
    this.#bytesByReceiver.set(to, (this.#bytesByReceiver.get(to) ?? 0) + bytes)
  }

  /**
   * The least time that the settings allow. No node sends faster than the cap, and none receives
   * more than `movesPerNodeMax` copies at once. Links, disks and requests can make it far longer.
   */
  durationMsMin({ nodes, settings }: ClusterState): number {
    const received = [...this.#bytesByReceiver.values()]
    const senders = Math.max(1, nodes.filter(({ liveness }) => liveness.kind === 'up').length)
    const bytesPerSender = received.reduce((sum, bytes) => sum + bytes, 0) / senders
    const bytesPerStream = Math.max(0, ...received) / settings.movesPerNodeMax
    return Math.floor((1_000 * Math.max(bytesPerSender, bytesPerStream)) / settings.snapshotBytesPerSecMax)
  }
}
