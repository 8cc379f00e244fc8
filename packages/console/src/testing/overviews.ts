import type { Overview, OverviewNode, RangeState } from '@cordillera/api'

export interface SampleRange {
  readonly id: number
  /** A stored key. */
  readonly start: string
  readonly nodes?: readonly number[]
  readonly leader?: number | null
  readonly silent?: readonly number[]
  readonly learner?: number
  readonly load?: number
  readonly state?: RangeState
}

/** An overview of these ranges, after a system range. By default, they are on nodes 1 to 3. */
export function overviewOf(userRanges: readonly SampleRange[], nodes: readonly OverviewNode[] = []): Overview {
  const ranges = [{ id: 1, start: '' }, ...userRanges].map((range: SampleRange) => ({
    nodes: [1, 2, 3],
    leader: 1,
    load: 0,
    ...range,
  }))
  const ifLed = (figure: (range: (typeof ranges)[number]) => number) =>
    ranges.map((range) => (range.leader === null ? null : figure(range)))
  const summary = { clusterId: 'sample', version: '0.1.0', nodeCount: nodes.length, rangeCount: ranges.length }
  return {
    at: '2026-01-01T00:00:00.000Z',
    nodeId: 1,
    refreshMs: 1_000,
    cluster: { ...summary, healthy: true, health: 'healthy', findings: [] },
    nodes,
    ranges: {
      rangeId: ranges.map(({ id }) => id),
      bounds: ranges.map(({ start }, i) => ({ start, end: ranges[i + 1]?.start ?? null })),
      state: ranges.map(({ state }) => state ?? 'ok'),
      version: ranges.map(() => 1),
      confVersion: ranges.map(() => 1),
      leader: ranges.map(({ leader }) => leader),
      term: ranges.map(() => 1),
      bytes: ifLed(({ id }) => 9_973 * id),
      readsPerSec: ifLed(({ load }) => load),
      writesPerSec: ifLed(() => 0),
      replicaNodes: ranges.map(({ nodes }) => nodes),
      replicaTypes: ranges.map(({ nodes, learner }) => nodes.map((node) => (node === learner ? 'learner' : 'voter'))),
      replicaLags: ranges.map(({ nodes, silent }) => nodes.map((node) => (silent?.includes(node) ? null : 0))),
    },
  }
}

/** `count` ranges of the keyspace `orders`, with the ids from 2. */
export function manyRanges(count: number, vary: (i: number) => Partial<SampleRange> = () => ({})): SampleRange[] {
  return Array.from({ length: count }, (_, i) => ({
    id: i + 2,
    start: i === 0 ? '\x01' : `orders\x00${`${i}`.padStart(5, '0')}`,
    ...vary(i),
  }))
}
