import { expect, test } from 'vitest'
import { explainRange } from './explain.js'
import { reportBottleneck } from './testing/report-bottleneck.js'
import { type SmallCluster, type SmallRange, smallCluster } from './testing/small-cluster.js'

const key = 'default\x00m'
const GETS = { readsPerSec: 500, readBytesPerSec: 1e6 }
const PUTS = { writesPerSec: 60, writeBytesPerSec: 1e6 }

function ledBy(leader: number, rest: Partial<SmallRange> = GETS, kind: 'key' | 'one-hot-key' | 'moving-keys' = 'key') {
  return { on: [1, 2, 3], leader, loadSplit: { kind, key }, ...rest }
}

const EVEN = Array.from({ length: 12 }, (_, i) => ledBy(1 + (i % 3)))
const ALONE = { nodes: [''], utilizations: [1] }
const SIBLINGS = { nodes: ['', '', ''], machines: { 2: 1, 3: 1 }, cores: 8, utilizations: [1] }

function stateOf(changes: Partial<SmallCluster>) {
  return smallCluster({ nodes: ['', '', ''], utilizations: [{ link: 1 }], ranges: [ledBy(1)], ...changes })
}

/** The link of node 1 was full, but is not now. */
function stateAfter(changes: Partial<SmallCluster>) {
  const state = stateOf({ utilizations: [], ...changes })
  return { ...state, nodes: state.nodes.with(0, { ...state.nodes[0]!, bottlenecks: ['link' as const] }) }
}

test.each<[string, string, Partial<SmallCluster>]>([
  ['relieving', 'a range is about to split', {}],
  ['relieving', 'leaders are about to move', { ranges: EVEN.map(() => ledBy(1)) }],
  ['paused', 'a split waits for a pause', { settings: { pausedForMs: 1_000 } }],
  ['placement-off', 'placement is off', { settings: { placementEnabled: false } }],
  ['splits-off', 'splits for load are off', { settings: { splitLoadPerSec: Number.POSITIVE_INFINITY } }],
  ['no-sample', 'the split key is unknown', { ranges: [{ on: [1, 2, 3], ...GETS }] }],
  ['one-hot-key', 'one key fills a link', { ranges: [ledBy(1, GETS, 'one-hot-key')] }],
  ['one-hot-key', 'one key fills a disk', { utilizations: [{ disk: 1 }], ranges: [ledBy(1, PUTS, 'one-hot-key')] }],
  ['moving-keys', 'keys are sequential', { ranges: [ledBy(1, PUTS, 'moving-keys')] }],
  ['one-machine', 'all nodes share a host', { nodes: ['host=a', 'host=a', 'host=a'] }],
  [
    'other-work',
    'the full node has no busy range',
    { ranges: [ledBy(2, GETS, 'one-hot-key')], nodes: ['', '', '', ''], utilizations: [0, 0, 0, { link: 1 }] },
  ],
  ['load-is-even', 'one CPU is full under an even load', { utilizations: [0.95, 0.3, 0.3], ranges: EVEN }],
  ['one-hot-key', 'one key fills a sibling', { ...SIBLINGS, ranges: [{ ...ledBy(1, GETS, 'one-hot-key'), on: [1] }] }],
  [
    'one-machine',
    'quiet ranges fill the only node',
    { ...ALONE, ranges: Array(9).fill({ on: [1], readsPerSec: 200 }) },
  ],
  ['other-work', 'only a follower lacks CPU time', { utilizations: [0.5, 0.95, 0.3], ranges: [ledBy(1, PUTS)] }],
  [
    'add-nodes',
    'splits are off, but would not help',
    { ranges: EVEN, settings: { splitLoadPerSec: Number.POSITIVE_INFINITY } },
  ],
  ['add-nodes', 'all CPUs are full', { utilizations: [0.95, 0.9, 0.9], ranges: EVEN }],
  ['add-nodes', 'the load is even', { ranges: EVEN }],
  ['add-nodes', 'a pause holds nothing up', { ranges: EVEN, settings: { pausedForMs: 1_000 } }],
  ['add-nodes', 'a hot key is a small part of the load', { ranges: EVEN.with(0, ledBy(1, GETS, 'one-hot-key')) }],
  ['add-nodes', 'every disk takes every write', { utilizations: [{ disk: 1 }], ranges: [ledBy(1, PUTS)] }],
])('the remedy is %s if %s', (remedy, _, changes) => {
  expect(reportBottleneck(stateOf(changes))).toMatchObject({ remedy, isFull: true })
})

test('only a node without siblings is advised to use more processes', () => {
  const ranges = [1, 2, 3].map((nodeId) => ({ ...ledBy(nodeId), on: [nodeId] }))
  expect(reportBottleneck(stateOf({ ...ALONE, ranges: ranges.slice(0, 1) }))?.advice).toMatch(
    /--processes.*none of this helps if most requests go to one key$/,
  )
  expect(reportBottleneck(stateOf({ ...SIBLINGS, utilizations: [1, 1, 1], ranges }))?.advice).toBe(
    'add machines, or give them more CPU: no split or move would help',
  )
})

test.each<Partial<SmallCluster>>([
  { ranges: [ledBy(1, GETS, 'one-hot-key')] },
  { ranges: [ledBy(1, PUTS, 'moving-keys')] },
  { ranges: [{ on: [1, 2, 3], ...GETS }] },
  { utilizations: [0.95, 0.9, 0.3], ranges: EVEN },
])('the advice gives the reason that explains the busiest range (%#)', (changes) => {
  const { remedy, advice } = reportBottleneck(stateOf(changes))!
  const { code, detail } = explainRange(stateOf(changes), 2).find(({ kind }) => kind === 'split')!
  expect(remedy).toBe(code)
  expect(detail).toContain(advice.replace('range 2 is the busiest on node 1, and ', ''))
})

test('the report names the fullest node, and the others that lack the same resource', () => {
  const utilizations = [{ link: 0.85 }, { link: 0.95 }, { cpu: 0.9 }]
  expect(reportBottleneck(stateOf({ utilizations, ranges: EVEN }))).toMatchObject({
    nodeId: 2,
    otherNodes: [1],
    detail: 'the network link of node 2 is full',
  })
})

test('a bottleneck of the last minutes is named, but asks for nothing once the load has ended', () => {
  expect(reportBottleneck(stateAfter({ ranges: EVEN }))).toMatchObject({
    isFull: false,
    detail: 'the network link of node 1 was full in the last minutes',
    advice: expect.stringMatching(/^if requests are still slow, add machines/),
  })
  expect(reportBottleneck(stateAfter({ ranges: [[1, 2, 3]] }))).toMatchObject({ remedy: 'none' })
})

test('there is no bottleneck if nothing is full, or only the CPU of a cluster without requests', () => {
  expect(reportBottleneck(stateOf({ utilizations: [0.7] }))).toBeNull()
  expect(reportBottleneck(stateOf({ utilizations: [1], ranges: [[1, 2, 3]] }))).toBeNull()
})

test('the rules that could relieve a bottleneck name it when they converge', () => {
  const naming = explainRange(stateOf({ ranges: EVEN }), 2).filter(({ detail }) =>
    detail.startsWith('the network link of node 1 is full, but '),
  )
  expect(naming.map(({ kind }) => kind)).toEqual(['balance-replicas', 'balance-leaders', 'split'])
})

test('the advice for a hot key says whose load it is, and that a cache only helps reads', () => {
  expect(reportBottleneck(stateOf({ ranges: [ledBy(1, PUTS, 'one-hot-key')] }))?.advice).toMatch(
    /^range 2 is the busiest on node 1, and .*; divide that key into several, or cache it if it is mostly read$/,
  )
})

test.each<[string, Partial<SmallCluster>]>([
  ['cordillera wait balanced', {}],
  ['cordillera range split', { ranges: [{ on: [1, 2, 3], ...GETS }] }],
])('advice to wait names the command %s', (command, changes) => {
  expect(reportBottleneck(stateOf(changes))?.advice).toContain(command)
})

test('nodes are not called balanced while a hot key fills one of them', () => {
  const decisions = explainRange(stateOf({ ranges: [ledBy(1, GETS, 'one-hot-key')] }), 2)
  expect(decisions.find(({ kind }) => kind === 'balance-replicas')).toMatchObject({
    code: 'balanced',
    detail: 'the network link of node 1 is full, but the load that can move is balanced within the tolerance',
  })
})

test('a range with large values shows its bytes beside the limit on them', () => {
  const ranges = [ledBy(1, { writesPerSec: 1, writeBytesPerSec: 16_000 })]
  const decisions = explainRange(stateOf({ ranges, settings: { splitLoadPerSec: 250 } }), 2)
  expect(decisions.find(({ kind }) => kind === 'split')?.detail).toMatch(
    / and 1 request\/s with 16 kB\/s are below the limits of 64 MiB and 250 requests\/s or 64 kB\/s$/,
  )
})

test('an idle link that was full comes before an idle CPU that was', () => {
  const state = stateAfter({ ranges: EVEN, utilizations: [0, 0.2] })
  const nodes = state.nodes.with(1, { ...state.nodes[1]!, bottlenecks: ['cpu'] })
  expect(reportBottleneck({ ...state, nodes })).toMatchObject({ nodeId: 1, resource: 'link' })
})

test('the advice names a node and its weight only if the others have room', () => {
  const adviceFor = (utilizations: { link: number }[]) =>
    reportBottleneck(stateOf({ ranges: EVEN, utilizations }))!.advice
  expect(adviceFor([{ link: 1 }])).toContain('node 1 has a weight of 1')
  expect(adviceFor([{ link: 1 }, { link: 1 }])).not.toContain('weight')
})

test('no advice rules out splits while another node has a range that will split', () => {
  const large = { on: [1, 2, 3], leader: 2, readsPerSec: 2_000, readBytesPerSec: 4e6 }
  const ranges = [...EVEN.filter(({ leader }) => leader !== 2), large]
  const changes = { ranges, utilizations: [{ link: 1 }, { link: 0.9 }], settings: { balanceTolerance: 0.9 } }
  expect(reportBottleneck(stateOf(changes))).toMatchObject({ nodeId: 1, remedy: 'no-sample' })
})
