import { describe, expect, it } from 'vitest'
import { decide } from './decide.js'
import { explainRange } from './explain.js'
import type { DecisionKind, Operator } from './operator.js'
import { NOW_MS, type SmallCluster, smallCluster } from './testing/small-cluster.js'

const flat = (count: number): string[] => Array.from({ length: count }, () => '')
const decided = (small: SmallCluster): string[] =>
  decide(smallCluster(small)).map(({ operator, code }) => `${code}: ${textOf(operator)}`)

function textOf(operator: Operator): string {
  const { kind, rangeId } = operator
  switch (kind) {
    case 'split':
      return `split ${rangeId}${operator.key === undefined ? '' : ` at ${operator.key}`}`
    case 'merge':
      return `merge ${rangeId} with ${operator.rightId}`
    case 'add-replica':
      return `add ${rangeId} to ${operator.to}`
    case 'remove-replica':
      return `remove ${rangeId} from ${operator.from}`
    case 'replace-replica':
      return `replace ${rangeId} from ${operator.from} to ${operator.to}${operator.leads ? ' leading' : ''}`
    case 'transfer-leader':
      return `transfer ${rangeId} from ${operator.from} to ${operator.to}`
  }
}

function why(small: SmallCluster, rangeId: number, kind: DecisionKind): string {
  const { verdict, code } = explainRange(smallCluster(small), rangeId).find((answer) => answer.kind === kind)!
  return `${verdict} ${code}`
}

describe('the number of replicas', () => {
  it('grows when the third node joins, but not the second', () => {
    expect(decided({ nodes: flat(1), ranges: [[1]] })).toEqual([])
    expect(decided({ nodes: flat(2), ranges: [[1]] })).toEqual([])
    expect(decided({ nodes: flat(3), ranges: [[1]] })).toEqual([
      expect.stringMatching(/^under-replicated: add 2 to [23]$/),
    ])
    expect(decided({ nodes: flat(3), ranges: [[1, 2]] })).toEqual(['under-replicated: add 2 to 3'])
  })

  it('grows on idle nodes first, but not at the cost of a more urgent repair', () => {
    const ranges = [[1], [1, 2], [1, 3]]
    const underWay: Operator[] = [{ kind: 'add-replica', rangeId: 2, to: 3 }]
    expect(decided({ nodes: flat(3), ranges, underWay })[0]).toBe('under-replicated: add 4 to 2')
    const leaving: SmallCluster = { nodes: flat(4), states: { 4: 'decommissioning' }, underWay, ranges: [] }
    expect(decided({ ...leaving, ranges: [[1], [1, 2], [1, 3, 4]] })[0]).toBe('under-replicated: add 3 to 3')
  })

  it('does not become even unless it can become odd again', () => {
    const small: SmallCluster = { nodes: flat(3), states: { 3: 'down' }, ranges: [[1]] }
    expect(decided(small)).toEqual([])
    expect(why(small, 2, 'keep-replicas')).toBe('no no-target')
  })

  it('is restored by one replacement once a node is dead', () => {
    const ranges = [[1, 2, 3]]
    expect(decided({ nodes: flat(4), states: { 3: 'down' }, ranges })).toEqual([])
    expect(decided({ nodes: flat(4), states: { 3: 'dead' }, ranges })).toEqual(['dead-node: replace 2 from 3 to 4'])
    const stuck: SmallCluster = { nodes: flat(3), states: { 3: 'dead' }, ranges }
    expect(decided(stuck)).toEqual([])
    expect(explainRange(smallCluster(stuck), 2)[0]).toEqual({
      kind: 'keep-replicas',
      verdict: 'no',
      code: 'no-target',
      detail: expect.stringMatching(
        /^has 2 of 3 replicas: node 3 has been unreachable for \d+ \w+; no node is free: 2 of 3 accept replicas, and the range needs 3; add a node or lower the replicas setting$/,
      ),
    })
  })

  it('shrinks by the least useful replica while keeping a live quorum', () => {
    const settings = { replicas: 3 }
    const nodes = ['rack=a', 'rack=a', 'rack=b', 'rack=c', 'rack=d']
    expect(decided({ nodes, settings, ranges: [[3, 1, 2, 4]] })).toEqual([
      expect.stringMatching(/^over-replicated: remove 2 from [12]$/),
    ])
    expect(decided({ nodes, settings, states: { 4: 'dead' }, ranges: [[3, 1, 2, 4]] })).toEqual([
      'over-replicated: remove 2 from 4',
    ])
  })

  it('shrinks by an unreachable replica if removing another would lose the quorum', () => {
    const states = { 3: 'decommissioning', 4: 'down', 5: 'down' } as const
    expect(decided({ nodes: flat(6), states, ranges: [[1, 2, 3, 4, 5]] })).toEqual([
      expect.stringMatching(/^over-replicated: remove 2 from [45]$/),
    ])
  })

  it('shrinks by a sick replica if writes would otherwise have to wait for one', () => {
    const small: SmallCluster = { nodes: flat(5), ranges: [[1, 2, 3, 4, 5]] }
    const state = smallCluster(small)
    const nodes = state.nodes.map((node) => ({ ...node, isUnhealthy: node.nodeId >= 4 }))
    expect(decide({ ...state, nodes }).map(({ operator }) => textOf(operator))).toEqual(['remove 2 from 4'])
    const ranges = [{ on: [1, 2, 3, 4, 5], behind: [4, 5] }]
    expect(decided({ ...small, ranges })).toEqual(['over-replicated: remove 2 from 4'])
  })

  it('cannot change without a quorum, and the explanation names the remedy', () => {
    const small: SmallCluster = { nodes: flat(5), states: { 2: 'dead', 3: 'dead' }, ranges: [[1, 2, 3]] }
    expect(decided(small)).toEqual([])
    const [answer] = explainRange(smallCluster(small), 2)
    expect(answer).toMatchObject({ verdict: 'no', code: 'no-quorum' })
    expect(answer!.detail).toMatch(/1 of 3 voters .* range recover --unsafe/)
  })

  it('excludes learners, which are removed unless an operator needs them', () => {
    const ranges = [{ on: [1, 2, 3, 4], types: { 4: 'learner' as const } }]
    expect(decided({ nodes: flat(4), ranges })).toEqual(['stray-learner: remove 2 from 4'])
    const underWay: Operator[] = [{ kind: 'replace-replica', rangeId: 2, replicaId: 203, from: 3, to: 4, leads: false }]
    expect(decided({ nodes: flat(4), ranges, underWay })).toEqual([])
  })
})

describe('placement leaves alone', () => {
  it.each([
    ['joint', { on: [1, 2, 3, 4], types: { 3: 'outgoing' as const, 4: 'incoming' as const } }],
    ['no-leader', { on: [1, 2, 3], leader: 0 }],
  ])('a range in state %s', (code, range) => {
    const small: SmallCluster = { nodes: flat(4), states: { 2: 'dead' }, ranges: [range] }
    expect(decided(small)).toEqual([])
    expect(why(small, 2, 'keep-replicas')).toBe(`wait ${code}`)
  })

  it('a range with a replica on a node that is not in the cluster state', () => {
    const small: SmallCluster = { nodes: ['rack=a', 'rack=b', 'rack=c', 'rack=d'], ranges: [[1, 2, 99]] }
    expect(decided(small)).toEqual([])
    expect(why(small, 2, 'spread-replicas')).toBe('wait node-down')
  })

  it('a range below the split limits, and names the limits that apply', () => {
    const detail = (splitLoadPerSec: number) =>
      explainRange(smallCluster({ nodes: flat(3), ranges: [[1, 2, 3]], settings: { splitLoadPerSec } }), 2).find(
        ({ kind }) => kind === 'split',
      )
    expect(detail(2_500)).toMatchObject({
      code: 'below-limits',
      detail: expect.stringMatching(
        /^\S+ MiB in tables and 0 requests\/s are below the limits of 64 MiB and 2500 requests\/s or 640 kB\/s$/,
      ),
    })
    expect(detail(Number.POSITIVE_INFINITY)).toMatchObject({
      code: 'below-limits',
      detail: expect.stringMatching(/^\S+ MiB in tables is below the limit of 64 MiB; .* rangeSplitLoadPerSec is 0$/),
    })
  })

  it('everything but a drain, when placement is off', () => {
    const small: SmallCluster = {
      nodes: flat(4),
      states: { 1: 'draining', 4: 'decommissioning' },
      ranges: [
        [1, 2, 3],
        [4, 2, 3],
      ],
      settings: { placementEnabled: false },
    }
    expect(decided(small)).toEqual(['drain: transfer 2 from 1 to 2'])
    expect(explainRange(smallCluster(small), 2)).toMatchObject([{ code: 'placement-off' }, { verdict: 'do' }])
  })

  it('everything, when placement is off', () => {
    const small: SmallCluster = {
      nodes: flat(4),
      states: { 2: 'dead' },
      ranges: [[1, 2, 3]],
      settings: { placementEnabled: false },
    }
    expect(decided(small)).toEqual([])
    expect(explainRange(smallCluster(small), 2)).toMatchObject([{ verdict: 'no', code: 'placement-off' }])
    expect(explainRange(smallCluster(small), 77)).toMatchObject([{ verdict: 'no', code: 'unknown-range' }])
  })
})

describe('nodes that leave', () => {
  it('hand their leaderships over first, and then their replicas', () => {
    const small: SmallCluster = {
      nodes: flat(4),
      states: { 1: 'decommissioning' },
      ranges: [
        [1, 2, 3],
        [2, 1, 3],
      ],
    }
    expect(decided(small)).toEqual(['decommission: replace 3 from 1 to 4', 'decommission: transfer 2 from 1 to 3'])
  })

  it('pass the leadership of a sole voter to its replacement', () => {
    const small: SmallCluster = { nodes: flat(2), states: { 1: 'decommissioning' }, ranges: [[1]] }
    expect(decided(small)).toEqual(['decommission: replace 2 from 1 to 2 leading'])
  })

  it('keep their replicas while they drain, and are given none', () => {
    const small: SmallCluster = { nodes: flat(4), states: { 1: 'draining', 4: 'draining' }, ranges: [[1, 2, 3]] }
    expect(decided(small)).toEqual(['drain: transfer 2 from 1 to 2'])
    const behind: SmallCluster = { ...small, ranges: [{ on: [1, 2, 3], behind: [2] }] }
    expect(decided(behind)).toEqual(['drain: transfer 2 from 1 to 3'])
  })
})

describe('failure domains', () => {
  it('are compared from the outermost tier inwards', () => {
    const nodes = ['region=a,rack=1', 'region=a,rack=2', 'region=a,rack=3', 'region=b,rack=1', 'region=b,rack=1']
    expect(decided({ nodes, ranges: [[1, 2, 3]] })).toEqual([
      expect.stringMatching(/^failure-domain: replace 2 from [23] to [45]$/),
    ])
    expect(decided({ nodes, ranges: [[1, 2, 4]] })).toEqual([])
  })

  it('cause no moves if all nodes are in the same one', () => {
    const small: SmallCluster = { nodes: ['rack=a', 'rack=a', 'rack=a'], ranges: [[1, 2, 3]] }
    expect(decided(small)).toEqual([])
    expect(why(small, 2, 'spread-replicas')).toBe('no well-spread')
  })
})

describe('balance', () => {
  it('fills a new node a few replicas at a time', () => {
    const ranges = Array.from({ length: 12 }, (_, i) => [1 + (i % 3), 1 + ((i + 1) % 3), 1 + ((i + 2) % 3)])
    const moves = decided({ nodes: flat(4), ranges })
    expect(moves).toHaveLength(2)
    for (const move of moves) expect(move).toMatch(/^replica-count: replace \d+ from [123] to 4$/)
  })

  it('waits for repairs', () => {
    const ranges = Array.from({ length: 12 }, () => [1, 2, 3])
    const small: SmallCluster = { nodes: flat(5), states: { 3: 'dead' }, ranges }
    for (const move of decided(small)) expect(move).toMatch(/^(dead-node|leader-count)/)
    expect(why(small, 13, 'keep-replicas')).toBe('wait enough-under-way')
    expect(why(small, 13, 'balance-replicas')).toBe('wait repairs-first')
  })

  it('waits for repairs even if other nodes have spare capacity', () => {
    const lost = Array.from({ length: 12 }, () => [1, 2, 3])
    const others = Array.from({ length: 12 }, (_, i) => [4 + (i % 3), 4 + ((i + 1) % 3), 4 + ((i + 2) % 3)])
    const ranges = [...lost, ...others]
    const replacements = (small: SmallCluster) => decided(small).filter((text) => text.includes('replace'))
    for (const text of replacements({ nodes: flat(8), states: { 3: 'dead' }, ranges }))
      expect(text).toMatch(/^dead-node/)
    expect(replacements({ nodes: flat(8), ranges }).length).toBeGreaterThan(0)
  })

  it('evens out leaderships, counting running transfers', () => {
    const ranges = Array.from({ length: 6 }, () => [1, 2, 3])
    expect(decided({ nodes: flat(3), ranges })).toHaveLength(4)
    const underWay = [2, 3, 4, 5].map(
      (rangeId): Operator => ({ kind: 'transfer-leader', rangeId, from: 1, to: rangeId % 2 === 0 ? 2 : 3 }),
    )
    expect(decided({ nodes: flat(3), ranges, underWay })).toEqual([])
  })

  /** The CPU of node 1 is full. */
  const utilizations = [1]

  it('evens out load although leaderships are even, but only while something is full', () => {
    const range = (on: number[], readsPerSec: number) => ({ on, readsPerSec })
    const ranges = [
      range([1, 2, 3], 900),
      range([1, 2, 3], 800),
      range([2, 3, 1], 100),
      range([2, 3, 1], 100),
      range([3, 1, 2], 100),
      range([3, 1, 2], 100),
    ]
    expect(decided({ nodes: flat(3), ranges })).toEqual([])
    expect(decided({ nodes: flat(3), utilizations, ranges })[0]).toMatch(/^load: transfer [23] from 1 to [23]$/)
  })

  it('moves a replica if no voter can take over the load', () => {
    const ranges = [1, 2, 3, 1, 2, 3].map((first) => ({
      on: [first, 1 + (first % 3), 1 + ((first + 1) % 3)],
      readsPerSec: 1000,
    }))
    const cold = Array.from({ length: 6 }, (_, i) => [4 + (i % 3), 4 + ((i + 1) % 3), 4 + ((i + 2) % 3)])
    const moves = decided({ nodes: flat(6), utilizations, ranges: [...ranges, ...cold] })
    expect(moves.length).toBeGreaterThan(0)
    for (const move of moves) expect(move).toMatch(/^load: replace [2-7] from [123] to [456] leading$/)
  })

  it('keeps the largest range of a node even if its other ranges cannot move', () => {
    const range = (on: number[], readsPerSec: number, behind: number[] = []) => ({ on, readsPerSec, behind })
    const ranges = (behind: number[]) => [
      range([1, 2, 3], 8000),
      range([1, 2, 3], 3000, behind),
      range([2, 3, 1], 2000),
      range([3, 1, 2], 2000),
    ]
    const settings = { splitLoadPerSec: 1e9 }
    expect(decided({ nodes: flat(3), settings, utilizations, ranges: ranges([2, 3]) })).toEqual([])
    expect(decided({ nodes: flat(3), settings, utilizations, ranges: ranges([3]) })[0]).toBe(
      'load: transfer 3 from 1 to 2',
    )
  })

  it('ignores negligible load', () => {
    const ranges = Array.from({ length: 8 }, (_, i) => ({
      on: [i, i + 1, i + 2].map((at) => 1 + (at % 8)),
      readsPerSec: i === 0 ? 67 : 0,
    }))
    expect(
      decided({ nodes: flat(8), utilizations, ranges: [...ranges, [1, 2, 3]] }).filter((text) =>
        text.startsWith('load'),
      ),
    ).toEqual([])
  })

  it('leaves a hot range in place and explains why', () => {
    const small: SmallCluster = {
      utilizations: [1],
      nodes: flat(3),
      ranges: [{ on: [1, 2, 3], readsPerSec: 10_000 }, [2, 3, 1], [3, 1, 2]],
      settings: { splitLoadPerSec: 1e9 },
    }
    expect(decided(small)).toEqual([])
    expect(why(small, 2, 'balance-leaders')).toBe('no hot-range')
  })
})

describe('splits', () => {
  const settings = { rangesMin: 100 }
  const one = (range: object): SmallCluster => ({ nodes: flat(1), settings, ranges: [{ on: [1], ...range }] })

  it('happen by size', () => {
    expect(decided(one({ bytes: 65 << 20 }))).toEqual(['size: split 2'])
    expect(decided(one({ bytes: 64 << 20 }))).toEqual([])
  })

  it.each([
    ['no below-limits', { readsPerSec: 100 }],
    ['no system-range', { rangeId: 1, bytes: 1 << 30 }],
    ['wait no-leader', { bytes: 1 << 30, leader: 0 }],
  ])('%s', (expected, range) => {
    expect(decided(one(range))).toEqual([])
    expect(why(one(range), 'rangeId' in range ? range.rangeId : 2, 'split')).toBe(expected)
  })
})

describe('merges', () => {
  const cold = (on: number[], rest: object = {}) => ({ on, bytes: 1 << 20, ...rest })
  const nodes = flat(3)

  it('join small, cold neighbours on the same nodes', () => {
    const small: SmallCluster = { nodes, ranges: [cold([1, 2, 3]), cold([2, 3, 1])] }
    expect(decided(small)).toEqual(['small-neighbours: merge 2 with 3'])
    expect(why(small, 3, 'merge')).toBe('no no-right-neighbour')
  })

  it('first move the right neighbour to the same nodes, its leader last', () => {
    const six = (right: number[]): SmallCluster => ({ nodes: flat(6), ranges: [cold([1, 2, 3]), cold(right)] })
    expect(decided(six([4, 5, 6]))).toEqual([expect.stringMatching(/^align-for-merge: replace 3 from [56] to [123]$/)])
    expect(decided(six([4, 1, 2]))).toEqual([expect.stringMatching(/^align-for-merge: transfer 3 from 4 to [12]$/)])
    expect(decided(six([2, 1, 4]))).toEqual(['align-for-merge: replace 3 from 4 to 3'])
  })

  it.each([
    ['no too-large', {}, { bytes: 16 << 20 }, {}],
    ['no too-busy', {}, { loadMaxPerSec: 1300 }, {}],
    ['no too-busy', {}, { loadMaxPerSec: 101 }, { splitLoadPerSec: Number.POSITIVE_INFINITY }],
    ['wait cooldown', {}, { lastChangedMs: NOW_MS - 299_000 }, {}],
    ['no pinned-boundary', {}, { startIsPinned: true }, {}],
    ['no keyspace-boundary', {}, { start: 'orders\x00' }, {}],
    ['no system-range', { rangeId: 1, start: '' }, { start: '\x01' }, {}],
    ['no few-ranges', {}, {}, { rangesMin: 2 }],
    ['wait no-leader', {}, { leader: 0 }, {}],
    ['wait replica-unfit', {}, { behind: [3] }, {}],
  ])('%s', (expected, left, right, settings) => {
    const small: SmallCluster = { nodes, settings, ranges: [cold([1, 2, 3], left), cold([1, 2, 3], right)] }
    expect(decided(small).filter((text) => text.includes('merge'))).toEqual([])
    expect(why(small, 'rangeId' in left ? 1 : 2, 'merge')).toBe(expected)
  })

  it('of busy neighbours need proof that a node can carry both, unless they have begun', () => {
    const busy = (on: number[]) => cold(on, { readsPerSec: 1_000, loadMaxPerSec: 1_000 })
    const state = smallCluster({ nodes, ranges: [busy([1, 2, 3]), busy([2, 3, 1])] })
    const kinds = (changes: object) => decide({ ...state, ...changes }).map(({ kind }) => kind)
    expect(kinds({ provenUsage: { cpu: 1_500, written: 0, sent: 0 } })).toEqual([])
    expect(kinds({ provenUsage: { cpu: 2_000, written: 0, sent: 0 } })).toEqual(['merge'])
    expect(kinds({ aligning: new Set([3]) })).toEqual(['merge'])
  })

  it('do not overlap, and wait for their turn', () => {
    const ranges = Array.from({ length: 5 }, () => cold([1, 2, 3]))
    const small: SmallCluster = { nodes: flat(3), ranges, settings: { mergesMax: 1, transfersPerNodeMax: 0 } }
    expect(decided(small)).toEqual(['small-neighbours: merge 2 with 3'])
    expect(why(small, 3, 'merge')).toBe('wait paired-elsewhere')
    expect(why(small, 4, 'merge')).toBe('wait enough-under-way')
  })
})

it('the leadership of the system range is never moved for balance', () => {
  const ranges = [1, 10, 11, 12].map((rangeId) => ({ on: [1, 2, 3], rangeId, leader: 1 }))
  const small: SmallCluster = { nodes: flat(3), ranges, settings: { transfersPerNodeMax: 1 } }
  const moves = decided(small).filter((text) => text.startsWith('leader-count'))
  expect(moves.length).toBeGreaterThan(0)
  for (const move of moves) expect(move).not.toMatch(/transfer 1 /)
  expect(why(small, 1, 'balance-leaders')).toBe('no system-range')
})

it('every decision and explanation has a readable detail', () => {
  const ranges = Array.from({ length: 12 }, (_, i) => ({ on: [1, 2, 3], bytes: i << 23, readsPerSec: i * 400 }))
  const state = smallCluster({ nodes: ['a=1', 'a=1', 'a=2', 'a=2', 'a=3'], states: { 2: 'dead' }, ranges })
  for (const { detail } of decide(state)) expect(detail).toMatch(/\w+ \w+/)
  for (const { descriptor } of state.ranges) {
    for (const { detail } of explainRange(state, descriptor.rangeId)) {
      expect(detail).toMatch(/\w+ \w+/)
      expect(detail).not.toMatch(/undefined|NaN/)
    }
  }
})

describe('the system range', () => {
  const five = flat(5)
  const system = (...on: number[]): SmallCluster['ranges'] => [{ rangeId: 1, start: '', on }]

  it('has a voter on each of five nodes, and no more on nine', () => {
    expect(decided({ nodes: flat(4), ranges: system(1, 2, 3) })).toEqual([])
    expect(decided({ nodes: five, ranges: system(1, 2, 3) })).toEqual([
      expect.stringMatching(/^under-replicated: add 1 to [45]$/),
    ])
    expect(decided({ nodes: five, ranges: system(1, 2, 3, 4) })).toEqual(['under-replicated: add 1 to 5'])
    expect(decided({ nodes: flat(9), ranges: system(1, 2, 3, 4, 5) })).toEqual([])
    expect(explainRange(smallCluster({ nodes: five, ranges: system(1, 2, 3, 4, 5) }), 1)[0]).toMatchObject({
      code: 'enough-replicas',
      detail: 'has 5 of 5 replicas, so that the system range survives more lost nodes',
    })
  })

  it('has at least as many voters as the other ranges', () => {
    expect(decided({ nodes: flat(7), ranges: system(1, 2, 3, 4, 5), settings: { replicas: 7 } })).toEqual([
      expect.stringMatching(/^under-replicated: add 1 to [67]$/),
    ])
    expect(decided({ nodes: flat(3), ranges: system(1), settings: { replicas: 1 } })).toHaveLength(1)
  })

  it('drops dead or leaving voters that cannot be replaced', () => {
    for (const state of ['decommissioning', 'dead'] as const) {
      const ranges = system(1, 2, 3, 4, 5)
      expect(decided({ nodes: five, states: { 4: state }, ranges })).toEqual(['over-replicated: remove 1 from 4'])
      expect(decided({ nodes: five, states: { 4: state }, ranges: system(1, 2, 3, 5) })).toHaveLength(1)
      expect(decided({ nodes: five, states: { 4: state }, ranges: system(1, 2, 3) })).toEqual([])
      expect(decided({ nodes: flat(6), states: { 4: state }, ranges })).toEqual([
        expect.stringMatching(/^(decommission|dead-node): replace 1 from 4 to 6$/),
      ])
    }
  })

  it('keeps three voters however many nodes died', () => {
    expect(decided({ nodes: flat(3), states: { 3: 'dead' }, ranges: system(1, 2, 3) })).toEqual([])
    const two = { 4: 'dead', 5: 'dead' } as const
    expect(decided({ nodes: five, states: two, ranges: system(1, 2, 3, 4, 5) })).toHaveLength(1)
    expect(decided({ nodes: five, states: two, ranges: system(1, 2, 3) })).toEqual([])
  })
})
