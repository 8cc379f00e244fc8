import { SeededRandom } from '@cordillera/base'
import { describe, expect, it } from 'vitest'
import { LASTING_SECONDS } from './bottleneck-detector.js'
import { explainRange } from './explain.js'
import type { Decision } from './operator.js'
import { IDLE, RESOURCES } from './resources.js'
import { type Capacity, ClusterModel } from './testing/cluster-model.js'
import { RandomClusterModel } from './testing/random-cluster-model.js'
import type { Stream } from './testing/traffic.js'

/** Six nodes with small ranges, which may merge. The keys go from 0 to `ranges`. */
function newCluster(ranges = 1): ClusterModel {
  const cluster = new ClusterModel(Array(6).fill(''), { mergeCooldownMs: 300_000 })
  for (let i = 0; i < ranges; i++)
    cluster.addRange(
      [0, 1, 2].map((at) => 1 + ((i + at) % 6)),
      { bytes: 4 << 20 },
    )
  return cluster
}

function puts(perSec: number, from = 0, to = 1): Stream {
  return { from, to, perSec, writeFraction: 1, valueBytes: 1_000 }
}

function run(cluster: ClusterModel, seconds: number, streams: (second: number) => Stream[]): Decision[] {
  return Array.from({ length: seconds }, (_, second) => {
    cluster.serve(streams(second))
    return cluster.step()
  }).flat()
}

const light = (): Stream[] => [puts(5_000)]

describe.each(RESOURCES)('when another program fills the %s of a leader', (resource) => {
  function disturbed(seconds: number): ClusterModel {
    const cluster = newCluster()
    run(cluster, 60, light)
    cluster.node(1).hiccup = resource
    run(cluster, seconds, light)
    cluster.node(1).hiccup = undefined
    return cluster
  }

  it('for 25 seconds, nothing changes', () => {
    const cluster = disturbed(25)
    run(cluster, 60, light)
    expect([...cluster.done]).toEqual([])
  })

  it('for three minutes, its range splits, and is whole again after a quarter of an hour', () => {
    const cluster = disturbed(180)
    expect(cluster.ranges.length).toBeGreaterThan(1)
    run(cluster, 900, light)
    expect(cluster.ranges).toHaveLength(1)
  })
})

it.each<[string, (cluster: ClusterModel) => void]>([
  ['a disk is full next', (cluster) => Object.assign(cluster.node(2), { hiccup: 'disk' })],
  ['the disturbed node is down for a while', (cluster) => cluster.setUp([1], false)],
])('a range that a full link has split is whole again, although %s', (_, disturb) => {
  const cluster = newCluster()
  run(cluster, 60, light)
  cluster.node(1).hiccup = 'link'
  run(cluster, 120, light)
  disturb(cluster)
  run(cluster, 60, light)
  cluster.setUp([1], true)
  for (const node of cluster.nodes) node.hiccup = undefined
  run(cluster, 1_200, light)
  expect(cluster.ranges).toHaveLength(1)
})

it('noise does not make a cluster near its capacity merge and split again and again', () => {
  const cluster = new RandomClusterModel(55)
  const random = new SeededRandom(1)
  cluster.model.observed = (load) => load * (0.85 + random.below(301) / 1_000)
  cluster.run(3_600)
  expect(cluster.run(3_600).filter(({ code }) => code === 'align-for-merge' || code === 'load').length).toBeLessThan(10)
})

it('noise does not call off a merge whose replicas have begun to move', () => {
  const cluster = newCluster()
  const random = new SeededRandom(1)
  cluster.observed = (load) => load * (0.85 + random.below(301) / 1_000)
  run(cluster, 60, light)
  cluster.node(1).hiccup = 'cpu'
  run(cluster, 180, light)
  cluster.node(1).hiccup = undefined
  const copies = run(cluster, 1_800, light).filter(({ operator }) => operator.kind === 'replace-replica')
  expect(copies.length).toBe(3)
  expect(cluster.ranges).toHaveLength(1)
})

it('even leader counts do not fill a relieved link again once its bottleneck has ended', () => {
  const cluster = new ClusterModel(['', '', ''])
  cluster.capacity = { link: 1e7 }
  for (let i = 0; i < 12; i++) cluster.addRange([0, 1, 2].map((at) => 1 + ((i + at) % 3)))
  // One large value takes most of a link, but little CPU time.
  const gets = (): Stream[] => [
    { from: 0.5, to: 0.5, perSec: 80, writeFraction: 0, valueBytes: 100_000 },
    { from: 1, to: 12, perSec: 10_000, writeFraction: 0, valueBytes: 1_000 },
  ]
  expect(run(cluster, 120, gets)).not.toEqual([])
  expect(run(cluster, 3_600, gets)).toEqual([])
})

it('a range is whole again after its link was so slow that it held the requests back', () => {
  const cluster = newCluster()
  run(cluster, 60, light)
  cluster.capacity = { link: 3e6 }
  run(cluster, 180, light)
  expect(cluster.ranges.length).toBeGreaterThan(1)
  cluster.capacity = {}
  run(cluster, 900, light)
  expect(cluster.ranges).toHaveLength(1)
})

it('splits do not make a drifting hot spot look like a lasting one', () => {
  const cluster = new RandomClusterModel(-2147483638)
  cluster.run(900, 'drifting-spot')
  expect(cluster.model.ranges.length).toBeLessThan(60)
})

it('busy ranges keep a boundary that an administrator made', () => {
  const cluster = newCluster(2)
  cluster.ranges[1]!.isPinned = true
  cluster.node(1).hiccup = 'disk'
  run(cluster, 180, () => [puts(5_000, 0, 2)])
  cluster.node(1).hiccup = undefined
  run(cluster, 1_200, () => [puts(500, 0, 2)])
  expect(cluster.ranges.map(({ stretch }) => stretch.from)).toEqual([0, 1])
})

describe.each([{ link: 7e6 }, { disk: 4e6 }, { cpu: 17_000 }])(
  'under a load that one node of %o cannot carry',
  (capacity) => {
    function relieved(): ClusterModel {
      const cluster = Object.assign(newCluster(), { capacity })
      run(cluster, 1_800, light)
      expect(cluster.state().nodes.flatMap(({ bottlenecks }) => bottlenecks)).toEqual([])
      return cluster
    }

    it('the parts stay apart, although nothing is full any more', () => {
      const cluster = relieved()
      expect(run(cluster, 3_600, light)).toEqual([])
      expect(cluster.serve(light())).toBeCloseTo(5_000)
      const { rangeId } = cluster.ranges[0]!.descriptor
      expect(explainRange(cluster.state(), rangeId).at(-1)).toMatchObject({ verdict: 'no', code: 'may-overload' })
    })

    it('the parts merge when the load becomes light', () => {
      const cluster = relieved()
      run(cluster, 900, () => [puts(500)])
      expect(cluster.ranges).toHaveLength(1)
    })

    it('the parts stay apart between bursts of that load', () => {
      const cluster = relieved()
      expect(run(cluster, 3_600, (second) => [puts(second % 240 < 60 ? 5_000 : 500)])).toEqual([])
    })
  },
)

describe('nodes that have become slower are overloaded by merges only once', () => {
  function expectOneRelapse(cluster: ClusterModel, capacity: Capacity, stream: Stream): void {
    run(cluster, 60, () => [stream])
    cluster.capacity = capacity
    let overloads = 0
    let wasShort = false
    for (let second = 0; second < 1_800; second++) {
      const isShort = cluster.serve([stream]) < 0.99 * stream.perSec
      cluster.step()
      if (isShort && !wasShort) overloads++
      wasShort = isShort
    }
    expect(overloads).toBeOneOf([1, 2])
    expect(run(cluster, 900, () => [stream])).toEqual([])
  }

  it('if their links are full', () => expectOneRelapse(newCluster(), { link: 7e6 }, puts(5_000)))

  it('if one split relieves their CPUs, so that one merge overloads them again', () => {
    const cluster = new ClusterModel(['', '', ''], { mergeCooldownMs: 300_000 })
    cluster.addRange([1, 2, 3], { bytes: 4 << 20 })
    expectOneRelapse(cluster, { cpu: 30_000 }, { ...puts(42_000), writeFraction: 0, valueBytes: 100 })
  })

  it('if a node was shut down for good while its link was full', () => {
    const cluster = newCluster()
    const lost = Object.assign(cluster.addNode(''), { membership: 'decommissioned' as const })
    for (let second = 0; second < LASTING_SECONDS; second++) lost.detector.onSecond({ ...IDLE, link: 1 }, cluster.nowMs)
    cluster.setUp([lost.nodeId], false)
    run(cluster, 300, () => [])
    expectOneRelapse(cluster, { link: 1e7 }, { ...puts(1_100), writeFraction: 0, valueBytes: 16_384 })
  })
})

it.each([7, 8, 10])('a job that returns every %i minutes is relieved each time', (minutes) => {
  const cluster = Object.assign(newCluster(), { capacity: { cpu: 30_000 } })
  const job = [{ ...puts(120_000), writeFraction: 0, valueBytes: 100 }]
  for (let burst = 0; burst < 3; burst++) {
    run(cluster, 90, () => job)
    expect(cluster.serve(job), `burst ${burst}`).toBeGreaterThan(90_000)
    run(cluster, 60 * minutes - 90, () => [])
  }
})

describe('a hot spot among 24 ranges', () => {
  const withSpot = (from: number): Stream[] => [puts(1_000, 0, 24), puts(4_000, from, from + 1)]

  it('moves no leader while nothing is full', () => {
    const cluster = newCluster(24)
    for (const range of cluster.ranges) range.isPinned = true
    expect(run(cluster, 600, (second) => withSpot((second / 5) % 23))).toEqual([])
  })

  it('leaves a bounded number of ranges on full links, although it jumps every minute', () => {
    const cluster = Object.assign(newCluster(24), { capacity: { link: 1e6 } })
    for (let minute = 0; minute < 45; minute++) {
      run(cluster, 60, () => withSpot((7 * minute) % 24))
      expect(cluster.ranges.length, `minute ${minute}`).toBeLessThanOrEqual(60)
    }
  })

  it('leaves no busy parts behind on full links', () => {
    const cluster = Object.assign(newCluster(24), { capacity: { link: 1e8 } })
    const saturate = (seconds: number, from: number) =>
      run(cluster, seconds, () => withSpot(from).map((stream) => ({ ...stream, perSec: 100 * stream.perSec })))
    const parts = () => cluster.ranges.filter(({ stretch }) => stretch.from > 3 && stretch.from < 4).length
    saturate(200, 3)
    expect(parts()).toBeGreaterThan(10)
    saturate(600, 15)
    expect(parts()).toBeLessThanOrEqual(1)
  })

  it('is followed on full links only if it stays', () => {
    const cluster = Object.assign(newCluster(24), { capacity: { link: 1e6 } })
    const forLoad = (seconds: number, from: number) =>
      run(cluster, seconds, () => withSpot(from)).filter(({ code }) => code === 'load')
    forLoad(280, 3)
    const rate = cluster.serve(withSpot(3))
    expect([...forLoad(20, 15), ...forLoad(60, 3)]).toEqual([])
    forLoad(240, 15)
    expect(cluster.serve(withSpot(15))).toBeGreaterThan(0.85 * rate)
  })
})

it('leaders converge with full links, one hot key that is read, and ranges that are written', () => {
  const cluster = newCluster(37).addBottleneck('link')
  const stream = (at: number, perSec: number, writeFraction: number) => ({
    ...puts(perSec, at, at + 1),
    writeFraction,
    valueBytes: 16_384,
  })
  const streams = [
    { ...stream(0, 50, 0), to: 0 },
    ...Array.from({ length: 36 }, (_, i) => (i < 24 ? stream(1 + i, 4, 1) : stream(1 + i, 1, 0))),
  ]
  for (const range of cluster.ranges) range.isPinned = true
  run(cluster, 100, () => streams)
  expect(run(cluster, 100, () => streams)).toEqual([])
})
