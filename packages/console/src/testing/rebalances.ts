import type { RebalanceCopy, RebalanceNode } from '@cordillera/api'

type Figures = RebalanceNode['now']

const FIGURES: Figures = { replicas: 30, leaders: 10, bytes: 2 ** 30, diskFill: 0.5, load: 1 }

/** A live node without a locality. Figures that `target` leaves out stay as they are now. */
export function nodeOf(nodeId: number, now: Partial<Figures> = {}, target: Partial<Figures> = {}): RebalanceNode {
  return {
    nodeId,
    state: 'live',
    locality: '',
    weight: 1,
    now: { ...FIGURES, ...now },
    target: { ...FIGURES, ...now, ...target },
  }
}

/** A move from node 1 to node 4, which has sent a quarter of 64 MiB. */
export function copyOf(rangeId: number, differences: Partial<RebalanceCopy> = {}): RebalanceCopy {
  const move = { operatorId: rangeId, rangeId, from: 1, to: 4, startedAt: '2026-01-01T00:00:00.000Z' }
  return { ...move, stage: 'sending', bytes: 64 << 20, bytesSent: 16 << 20, ...differences }
}
