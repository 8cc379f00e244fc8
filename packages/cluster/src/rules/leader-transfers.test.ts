import type { Descriptor, ReplicaPlace } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import {
  decideLeaderTransfers,
  type LeaderPicture,
  preferredLeader,
  type TransferLimits,
  takeTransfers,
} from './leader-transfers.js'

const limits: TransferLimits = { transfersMax: 2, graceMs: 1000, lagEntriesMax: 10 }

function range(rangeId: number, nodes: number[], types: ReplicaPlace['type'][] = []): Descriptor {
  const replicas = nodes.map((nodeId, i) => ({ nodeId, replicaId: rangeId * 10 + nodeId, type: types[i] ?? 'voter' }))
  return { rangeId, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas }
}

/** Node 1 leads ranges 1 to 6, and 4 to 6 prefer node 2. Node 2 leads none, node 3 three. */
function picture(change: (draft: Mutable) => void = () => {}): LeaderPicture {
  const lags = () => new Map([2, 3].map((nodeId) => [nodeId, 0]))
  const draft: Mutable = {
    self: 1,
    nowMs: 10_000,
    nodes: [6, 0, 3].map((leaders, i) => ({ nodeId: i + 1, isUp: true, upSinceMs: 0, isDraining: false, leaders })),
    led: [1, 2, 3, 4, 5, 6].map((rangeId) => ({
      descriptor: range(rangeId, rangeId > 3 ? [2, 3, 1] : [1, 2, 3]),
      isTransferring: false,
      lagEntries: lags(),
    })),
  }
  change(draft)
  return draft
}

type Mutable = {
  self: number
  nowMs: number
  nodes: { nodeId: number; isUp: boolean; upSinceMs: number; isDraining: boolean; leaders: number }[]
  led: { descriptor: Descriptor; isTransferring: boolean; lagEntries: Map<number, number> }[]
}

const show = (p: LeaderPicture, l = limits): string[] =>
  decideLeaderTransfers(p, l).map((d) =>
    d.kind === 'transfer' ? `${d.rangeId} to ${d.to}` : `${d.rangeId} ${d.reason}`,
  )
const of4 = (p: LeaderPicture): string => show(p)[3]!

test('leaderships go to the preferred node, a few at a time', () => {
  expect(show(picture())).toEqual([
    '1 is-preferred',
    '2 is-preferred',
    '3 is-preferred',
    '4 to 2',
    '5 to 2',
    '6 enough-under-way',
  ])
  expect(takeTransfers(decideLeaderTransfers(picture(), limits)).map(({ rangeId }) => rangeId)).toEqual([4, 5])
})

test('a round counts its earlier decisions and does not overshoot', () => {
  const p = picture((draft) => {
    draft.nodes[2]!.leaders = 5
    for (const led of draft.led) led.descriptor = range(led.descriptor.rangeId, [2, 1, 3])
  })
  expect(takeTransfers(decideLeaderTransfers(p, { ...limits, transfersMax: 9 })).length).toBe(3)
})

test('running transfers count towards the limit', () => {
  const p = picture((draft) => {
    draft.led[3]!.isTransferring = true
  })
  expect(show(p).slice(3)).toEqual(['4 under-way', '5 to 2', '6 enough-under-way'])
})

test('a node gets no leaderships during its grace period', () => {
  expect(
    of4(
      picture((draft) => {
        draft.nodes[1]!.upSinceMs = 9500
      }),
    ),
  ).toBe('4 in-grace')
  expect(
    of4(
      picture((draft) => {
        draft.nodes[1]!.upSinceMs = 9000
      }),
    ),
  ).toBe('4 to 2')
})

test('a replica with a large or unknown lag gets no leadership', () => {
  expect(of4(picture((draft) => void draft.led[3]!.lagEntries.set(2, 11)))).toBe('4 behind')
  expect(of4(picture((draft) => void draft.led[3]!.lagEntries.delete(2)))).toBe('4 behind')
  expect(of4(picture((draft) => void draft.led[3]!.lagEntries.set(2, 10)))).toBe('4 to 2')
})

test('the preference skips nodes that are down or draining', () => {
  expect(
    of4(
      picture((draft) => {
        draft.nodes[1]!.isUp = false
      }),
    ),
  ).toBe('4 to 3')
  expect(
    of4(
      picture((draft) => {
        draft.nodes[1]!.isDraining = true
      }),
    ),
  ).toBe('4 to 3')
})

test('nothing moves if leaderships are even or the target leads as many', () => {
  const even = picture((draft) => {
    for (const [i, leaders] of [6, 5, 6].entries()) draft.nodes[i]!.leaders = leaders
  })
  expect(of4(even)).toBe('4 balanced')
  const elsewhere = picture((draft) => {
    for (const [i, leaders] of [6, 6, 0].entries()) draft.nodes[i]!.leaders = leaders
  })
  expect(of4(elsewhere)).toBe('4 balanced')
})

test('running transfers count as done', () => {
  const p = picture((draft) => {
    for (const [i, leaders] of [6, 5, 3].entries()) draft.nodes[i]!.leaders = leaders
    draft.led[5]!.isTransferring = true
  })
  expect(of4(p)).toBe('4 balanced')
})

test('a node in its grace period does not count as an imbalance', () => {
  const p = picture((draft) => {
    for (const [i, leaders] of [6, 5, 0].entries()) draft.nodes[i]!.leaders = leaders
    draft.nodes[2]!.upSinceMs = 9999
  })
  expect(of4(p)).toBe('4 balanced')
})

test('the preferred leader is the first live voter in the descriptor’s order', () => {
  const descriptor = range(1, [3, 1, 2], ['learner', 'voter', 'voter'])
  expect(preferredLeader(descriptor, new Set([1, 2, 3]))).toBe(1)
  expect(preferredLeader(descriptor, new Set([2, 3]))).toBe(2)
  expect(preferredLeader(descriptor, new Set([3]))).toBe(0)
})
