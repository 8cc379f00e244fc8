import { expect, it } from 'vitest'
import { decide } from './decide.js'
import { explainRange } from './explain.js'
import { parseLocality } from './locality.js'
import { isSameHost } from './machines.js'
import { type SmallCluster, type SmallRange, smallCluster } from './testing/small-cluster.js'

const key = 'default\x00m'

function ledBy(leader: number, readsPerSec: number, rest: Partial<SmallRange> = {}): SmallRange {
  return { on: [1, 2, 3], leader, readsPerSec, loadSplit: { kind: 'key', key }, ...rest }
}

function stateOf(changes: Partial<SmallCluster>) {
  return smallCluster({ nodes: ['', '', ''], utilizations: [0.95, 0.3, 0.3], ranges: [ledBy(1, 9_000)], ...changes })
}

const operatorsOf = (changes: Partial<SmallCluster>) => decide(stateOf(changes)).map(({ operator }) => operator)

it('splits at the sampled key if the leader is busy and another machine has room', () => {
  expect(operatorsOf({})).toEqual([{ kind: 'split', rangeId: 2, key }])
})

it('decides a split for a full link although the leader is too new for the cluster state', () => {
  const ranges = [ledBy(5, 500, { on: [5, 1, 2], readBytesPerSec: 1e6 })]
  const changes = { nodes: ['', '', '', ''], utilizations: [{ link: 1 }], ranges }
  expect(operatorsOf(changes)).toEqual([{ kind: 'split', rangeId: 2, key }])
})

it('splits for a full link although a follower went down while its CPU was full', () => {
  const ranges = [ledBy(1, 500, { readBytesPerSec: 1e6 })]
  const changes = { nodes: ['', '', '', ''], utilizations: [{ link: 1 }, 0, 1], ranges }
  expect(operatorsOf({ ...changes, states: { 3: 'down' } })).toEqual([{ kind: 'split', rangeId: 2, key }])
})

it.each<[string, Partial<SmallCluster>]>([
  ['no below-limits', { ranges: [ledBy(1, 100)] }],
  ['no one-machine', { nodes: ['host=a', 'host=a', 'host=a'] }],
  ['no leader-not-busy', { utilizations: [0.7, 0.1, 0.1] }],
  ['no no-room', { utilizations: [0.95, 0.9, 0.9] }],
  ['no no-room', { nodes: ['host=a', 'host=a', 'host=b'], utilizations: [0.95, 0.1, 0.9] }],
  ['no no-room', { states: { 2: 'down', 3: 'draining' } }],
  ['no load-is-even', { ranges: [ledBy(1, 9_000), ledBy(2, 8_000), ledBy(3, 8_000)] }],
  ['no would-not-pay', { ranges: [ledBy(1, 0, { writesPerSec: 9_000 })] }],
  ['no small-batches', { ranges: [ledBy(1, 0, { writesPerSec: 32_000, entriesPerSec: 1_000 })] }],
  ['no movable-whole', { ranges: [1, 2, 3].map(() => ledBy(1, 3_000, { behind: [2, 3] })) }],
  ['no one-hot-key', { ranges: [ledBy(1, 9_000, { loadSplit: { kind: 'one-hot-key', key } })] }],
  [
    'no one-hot-key',
    { nodes: ['host=a', 'host=a', 'host=a'], ranges: [ledBy(1, 9_000, { loadSplit: { kind: 'one-hot-key', key } })] },
  ],
  ['wait load-is-new', { settings: { isLoadNew: true } }],
  ['no moving-keys', { ranges: [ledBy(1, 9_000, { loadSplit: { kind: 'moving-keys', key } })] }],
  ['wait no-sample', { ranges: [{ on: [1, 2, 3], readsPerSec: 9_000 }] }],
  [
    'wait leader-copying',
    {
      nodes: ['', '', '', ''],
      utilizations: [0.9],
      ranges: [ledBy(1, 9_000), [4, 2]],
      underWay: [{ kind: 'add-replica', rangeId: 3, to: 1 }],
    },
  ],
  ['no movable-whole', { settings: { rangeSplitEagerly: true }, ranges: [1, 2, 3].map((node) => ledBy(node, 3_000)) }],
])('explains why it does not split: %s', (expected, changes) => {
  expect(operatorsOf(changes).filter(({ kind }) => kind === 'split')).toEqual([])
  const { verdict, code } = explainRange(stateOf(changes), 2).find(({ kind }) => kind === 'split')!
  expect(`${verdict} ${code}`).toBe(expected)
})

it.each<[string, boolean, Partial<SmallRange>]>([
  ['64 puts in flight', false, { writesPerSec: 38_000, entriesPerSec: 1_200 }],
  ['256 puts in flight', false, { writesPerSec: 64_000, entriesPerSec: 500 }],
  ['64 puts in flight, in a small container', false, { writesPerSec: 1_600, entriesPerSec: 50 }],
  ['2,048 puts in flight', true, { writesPerSec: 120_000, entriesPerSec: 120 }],
  ['a few puts of large values', true, { writesPerSec: 4_000, entriesPerSec: 250, writeBytesPerSec: 64e6 }],
  ['single puts among many gets', true, { readsPerSec: 150_000, writesPerSec: 200, entriesPerSec: 200 }],
  ['single puts among costly scans', true, { readsPerSec: 1_000, writesPerSec: 50, entriesPerSec: 50 }],
])('six nodes split a range with %s: %s', (_, splits, rates) => {
  const operators = operatorsOf({ nodes: ['', '', '', '', '', ''], ranges: [ledBy(1, 0, rates)] })
  expect(operators.some(({ kind }) => kind === 'split')).toBe(splits)
})

it('splits for a full link, however small the batches are', () => {
  const ranges = [ledBy(1, 0, { writesPerSec: 4_000, entriesPerSec: 500, writeBytesPerSec: 1e6 })]
  expect(operatorsOf({ utilizations: [{ link: 1 }], ranges })).toEqual([{ kind: 'split', rangeId: 2, key }])
})

it('does not split a range because its leader also follows a busy one', () => {
  const ranges = [ledBy(1, 4_000), ledBy(4, 0, { on: [4, 1, 5], writesPerSec: 2_000 })]
  const answers = explainRange(stateOf({ nodes: ['', '', '', '', '', ''], ranges }), 2)
  expect(answers.find(({ kind }) => kind === 'split')!.code).toBe('would-not-pay')
})

it('says what a split would gain and cost', () => {
  const ranges = [ledBy(1, 0, { writesPerSec: 9_000 })]
  const detailWith = (nodes: string[]) =>
    explainRange(stateOf({ nodes, ranges }), 2).find(({ kind }) => kind === 'split')!.detail
  expect(detailWith(['', '', ''])).toMatch(/^a split would not pay: .* 20 % more requests, .* cost 30 %; .* add nodes$/)
  expect(detailWith(['', '', '', '', '', ''])).toMatch(
    /^serves 9000 requests\/s, and the CPU of node 1 is 95 % busy; .* 140 % more requests/,
  )
})

it('does not split for a resource that is full, but not yet a bottleneck', () => {
  const state = stateOf({ utilizations: [{ cpu: 1, link: 1, disk: 1 }] })
  expect(decide({ ...state, nodes: state.nodes.map((node) => ({ ...node, bottlenecks: [] })) })).toEqual([])
})

it('splits ranges that are too busy only together, if neither can move whole', () => {
  const ranges = [ledBy(1, 4_000), ledBy(1, 4_000), ledBy(2, 3_350), ledBy(3, 3_350)]
  expect(operatorsOf({ ranges })).toEqual([2, 3].map((rangeId) => ({ kind: 'split', rangeId, key })))
})

it('hands a half to another machine rather than to a node on the same one', () => {
  const changes = { nodes: ['host=a', 'host=a', 'host=b'], ranges: [ledBy(1, 5_000), ledBy(1, 4_000)] }
  expect(operatorsOf({ ...changes, settings: { splitLoadPerSec: 1e9 } })).toEqual([
    { kind: 'transfer-leader', rangeId: 2, from: 1, to: 3 },
  ])
})

it('does not give up an even load for even leader counts', () => {
  const ranges = [...Array.from({ length: 6 }, () => ledBy(1, 1_000)), ledBy(2, 6_000), ledBy(3, 6_000)]
  expect(operatorsOf({ ranges })).toEqual([])
})

it.each([
  ['10.0.0.1:1', '', '10.0.0.1:2', '', true],
  ['10.0.0.1:1', '', '10.0.0.2:1', '', false],
  ['127.0.0.2:1', '', '[::1]:2', '', true],
  ['[fd00::1]:1', '', '[fd00::2]:1', '', false],
  ['Alpha:1', 'host=a', 'alpha:2', '', true],
  ['pod-1:1', 'zone=z,host=a', 'pod-2:1', 'zone=z,host=a', true],
  ['localhost:1', 'host=a', 'localhost:2', 'host=b', false],
])('%s (%s) and %s (%s) share a machine: %s', (a, tiersA, b, tiersB, expected) => {
  const at = (peerAddress: string, tiers: string) => ({ peerAddress, locality: parseLocality(tiers)! })
  expect(isSameHost(at(a, tiersA), at(b, tiersB))).toBe(expected)
})
