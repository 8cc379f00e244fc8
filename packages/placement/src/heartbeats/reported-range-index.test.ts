import type { Descriptor } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import { IDLE, NO_RATES } from '../rules/resources.js'
import type { Heartbeat, RangeReport } from './heartbeat-rpc.js'
import { ReportedRangeIndex } from './reported-range-index.js'

function range(rangeId: number, start: string, end: string | null, version = 1, confVersion = 1): Descriptor {
  const replicas = [{ replicaId: rangeId * 10, nodeId: 1, type: 'voter' as const }]
  return { rangeId, start, end, epoch: { version, confVersion }, replicas }
}

function rangeReport(descriptor: Descriptor, term = 1, bytes = 7): RangeReport {
  const load = { ...NO_RATES, isLoadKnown: true, readsPerSec: 1.5, writesPerSec: 2, loadMaxPerSec: 9 }
  return { descriptor, term, bytes, ...load, unchangedMs: 100, behind: [3] }
}

function reported(sequence: number, isFull: boolean, ranges: readonly RangeReport[], loadDrift = 1): Heartbeat {
  return { incarnation: 1, sequence, isFull, ranges, loadDrift, utilization: IDLE, bottlenecks: [] }
}

function idsOf(cache: ReportedRangeIndex): number[] {
  return cache.ranges().map(({ descriptor }) => descriptor.rangeId)
}

describe('the cluster index', () => {
  it('is complete once it covers every key, and refuses heartbeats out of sequence', () => {
    const cache = new ReportedRangeIndex()
    expect(cache.onHeartbeat(1, reported(5, false, []), 1_000)).toBe(false)
    expect(cache.lastHeartbeatMs(1)).toBeUndefined()
    expect(cache.onHeartbeat(1, reported(6, true, [rangeReport(range(1, '', 'm'))]), 1_000)).toBe(true)
    expect(cache.isComplete()).toBe(false)
    expect(cache.onHeartbeat(2, reported(1, true, [rangeReport(range(2, 'm', null))]), 1_200)).toBe(true)
    expect(cache.isComplete()).toBe(true)
    expect(cache.onHeartbeat(1, reported(8, false, []), 1_300)).toBe(false)
    expect(cache.onHeartbeat(1, reported(7, false, []), 1_400)).toBe(true)
    expect([cache.lastHeartbeatMs(1), cache.lastHeartbeatMs(2)]).toEqual([1_400, 1_200])
    expect(cache.ranges()[0]).toMatchObject({ leader: 1, lastChangedMs: 900, bytes: 7, behind: [3] })
  })

  it('remembers for two minutes how many bytes have left a node', () => {
    const cache = new ReportedRangeIndex()
    const moved = { ...range(1, '', null, 1, 2), replicas: [{ replicaId: 11, nodeId: 2, type: 'voter' as const }] }
    cache.onHeartbeat(1, reported(1, true, [rangeReport(range(1, '', null))]), 0)
    for (const nowMs of [1_000, 120_000]) cache.onHeartbeat(2, reported(1, true, [rangeReport(moved)]), nowMs)
    expect([cache.figuresOf(1).releasedBytes, cache.figuresOf(2).releasedBytes]).toEqual([7, 0])
    cache.onHeartbeat(2, reported(2, false, []), 121_000)
    expect(cache.figuresOf(1).releasedBytes).toBe(0)
  })

  it('prefers newer epochs, then higher terms, and never holds overlapping ranges', () => {
    const cache = new ReportedRangeIndex()
    const full = (nodeId: number, ...ranges: RangeReport[]): boolean =>
      cache.onHeartbeat(nodeId, reported(1, true, ranges), 0)
    full(1, rangeReport(range(1, '', null), 4))
    full(2, rangeReport(range(1, '', null), 3))
    expect(cache.ranges()[0]!.leader).toBe(1)
    full(2, rangeReport(range(1, '', null), 5))
    expect(cache.ranges()[0]!.leader).toBe(2)
    full(3, rangeReport(range(1, '', null, 1, 2), 1))
    expect(cache.ranges()[0]!.leader).toBe(3)
    // A split whose right half reports first.
    full(1, rangeReport(range(2, 'm', null, 2)))
    expect([idsOf(cache), cache.isComplete()]).toEqual([[2], false])
    full(2, rangeReport(range(1, '', 'm', 2, 2)))
    full(3, rangeReport(range(1, '', null, 1, 2), 9))
    expect([idsOf(cache), cache.isComplete()]).toEqual([[1, 2], true])
    // A merge.
    full(2, rangeReport(range(1, '', null, 3, 2)))
    full(1, rangeReport(range(2, 'm', null, 2), 9))
    expect([idsOf(cache), cache.isComplete()]).toEqual([[1], true])
  })

  it('does not count a repeated report as a change', () => {
    const cache = new ReportedRangeIndex()
    const idle = (over: Partial<RangeReport> = {}): RangeReport => ({
      ...rangeReport(range(1, '', null)),
      behind: [],
      ...over,
    })
    const changes: number[] = []
    const report = (one: RangeReport, nowMs: number): void => {
      const before = cache.changes
      cache.onHeartbeat(1, reported(1, true, [one]), nowMs)
      changes.push(cache.changes - before)
    }
    report(idle(), 0)
    report(idle({ unchangedMs: 60_000 }), 60_000)
    for (const over of [{ term: 2 }, { bytes: 8 }, { readsPerSec: 2 }, { behind: [2] }, { behind: [2] }, {}]) {
      report(idle({ term: 2, ...over }), 1_000)
    }
    expect(changes).toEqual([1, 0, 1, 1, 1, 1, 1, 1])
    report(idle({ term: 2, unchangedMs: 90_000 }), 1_000)
    expect(changes.at(-1)).toBe(1)
  })

  it('fills gaps with the newest descriptors, but never replaces a range with a leader', () => {
    const cache = new ReportedRangeIndex()
    const full = (nodeId: number, ...ranges: RangeReport[]): boolean =>
      cache.onHeartbeat(nodeId, reported(1, true, ranges), 0)
    full(1, rangeReport(range(1, '', 'c')), rangeReport(range(4, 'p', null, 2)))
    expect(cache.leaderless()).toEqual([{ start: 'c', end: 'p' }])
    // Range 9 is stale and overlaps range 4.
    cache.fillGaps([range(2, 'c', 'g'), range(3, 'g', 'k'), range(9, 'k', null)], 5)
    expect([idsOf(cache), cache.gaps(), cache.leaderless()]).toEqual([
      [1, 2, 3, 4],
      [{ start: 'k', end: 'p' }],
      [{ start: 'c', end: 'p' }],
    ])
    expect(cache.get(2)).toMatchObject({ leader: 0, bytes: 0, lastChangedMs: 5 })
    expect([cache.isComplete([{ start: 'h', end: null }]), cache.isComplete([{ start: 'l', end: 'p' }])]).toEqual([
      true,
      false,
    ])
    // Range 2 moved and range 3 split before they lost their leaders.
    cache.fillGaps(
      [range(2, 'c', 'g', 1, 3), range(3, 'g', 'i', 2), range(5, 'i', 'p', 2), range(2, 'c', 'g', 1, 2)],
      6,
    )
    expect([idsOf(cache), cache.isComplete()]).toEqual([[1, 2, 3, 5, 4], true])
    expect(cache.get(2)!.descriptor.epoch.confVersion).toBe(3)
    full(2, rangeReport(range(2, 'c', 'g', 1, 3)))
    cache.fillGaps([range(2, 'c', 'g', 1, 4)], 7)
    expect([cache.get(2)!.leader, cache.leaderless()]).toEqual([2, [{ start: 'g', end: 'p' }]])
  })

  it('keeps the last load across a leader change, and scales it by the drift', () => {
    const cache = new ReportedRangeIndex()
    const loads = (): number[] => cache.ranges().map(({ readsPerSec, writesPerSec }) => readsPerSec + writesPerSec)
    const [left, right] = [range(1, '', 'm'), range(2, 'm', null)]
    const busy = { readsPerSec: 300, writesPerSec: 100 }
    const unknown = { isLoadKnown: false, readsPerSec: 0, writesPerSec: 0 }
    cache.onHeartbeat(
      1,
      reported(1, true, [
        { ...rangeReport(left), ...busy },
        { ...rangeReport(right), ...busy },
      ]),
      0,
    )
    cache.onHeartbeat(2, reported(1, true, [{ ...rangeReport(right, 2), ...unknown }]), 0)
    expect([loads(), cache.get(2)?.leader]).toEqual([[400, 400], 2])
    cache.onHeartbeat(1, reported(2, false, [], 1.05), 0)
    expect(loads()).toEqual([420, 400])
    cache.onHeartbeat(2, reported(2, false, [{ ...rangeReport(right, 2), ...busy, readsPerSec: 310 }]), 0)
    expect(loads()).toEqual([420, 410])
    // After a split, each half counts as half until it is measured.
    cache.onHeartbeat(2, reported(3, false, [{ ...rangeReport(range(2, 'm', 'p', 2), 2), ...unknown }]), 0)
    expect(loads()).toEqual([420, 205])
  })

  it('counts an unknown load as the mean', () => {
    const cache = new ReportedRangeIndex()
    const known = { ...rangeReport(range(1, '', 'm')), isLoadKnown: true, readsPerSec: 400 }
    cache.onHeartbeat(1, reported(1, true, [known, { ...rangeReport(range(2, 'm', null)), isLoadKnown: false }]), 0)
    expect(cache.ranges().map(({ readsPerSec }) => readsPerSec)).toEqual([400, 400])
  })
})

it('a range keeps its age and its peak load when its leader changes', () => {
  const cache = new ReportedRangeIndex()
  const whole = range(1, '', null)
  cache.onHeartbeat(1, reported(1, true, [rangeReport(whole)]), 1_000)
  const idle = { ...rangeReport(whole, 2), loadMaxPerSec: 0 }
  cache.onHeartbeat(2, reported(1, true, [idle]), 100_000)
  expect(cache.get(1)).toMatchObject({ leader: 2, lastChangedMs: 900, loadMaxPerSec: 9 })
  cache.onHeartbeat(2, reported(2, true, [{ ...idle, unchangedMs: 300_100 }]), 400_000)
  expect(cache.get(1)).toMatchObject({ lastChangedMs: 900, loadMaxPerSec: 0 })
})

it('a range keeps its age through a merge, and starts a new cooldown with a split', () => {
  const cache = new ReportedRangeIndex()
  const report = (nowMs: number, ...ranges: Descriptor[]): void => {
    const reports = ranges.map((one) => rangeReport(one, 1, 7))
    cache.onHeartbeat(1, reported(1, true, reports), nowMs)
  }
  report(1_000, range(1, '', 'm'), range(2, 'm', null))
  const frozen = range(2, 'm', null, 2)
  report(399_000, frozen)
  report(400_000, range(1, '', null, 3))
  report(401_000, range(1, '', null, 3))
  expect(cache.get(1)).toMatchObject({ lastChangedMs: 900, loadMaxPerSec: 18 })
  report(500_000, range(1, '', 'm', 4))
  expect(cache.get(1)).toMatchObject({ lastChangedMs: 499_900 })
})

it('a range keeps its age through a freeze and a thaw', () => {
  const cache = new ReportedRangeIndex()
  for (const version of [1, 2, 3]) {
    cache.onHeartbeat(1, reported(1, true, [rangeReport(range(2, 'm', null, version))]), version * 400_000)
  }
  expect(cache.get(2)).toMatchObject({ lastChangedMs: 399_900 })
})
