import { expect, test } from 'vitest'
import { copyOf, nodeOf } from '../testing/rebalances.js'
import {
  barOf,
  bottleneckMark,
  changeOf,
  furthestFromTarget,
  groupByZone,
  isDiskTight,
  loadUnit,
  phaseOf,
  progressOf,
  scalesOf,
} from './rebalance.js'

test('only a fault turns a rebalance amber, and a join or a pause does not', () => {
  const phase = (codes: string[], more = {}) => {
    const blockers = codes.map((code) => ({ code, detail: '' }))
    return Object.values(phaseOf({ balanced: false, pause: null, copies: [], blockers, ...more }))
  }
  expect(phase([], { balanced: true })).toEqual(['Balanced', 'good'])
  expect(phase([])).toEqual(['Moving', 'good'])
  expect(phase(['node-joining'])).toEqual(['Joining', 'good'])
  expect(phase(['splitting'], { copies: [copyOf(2)] })).toEqual(['Moving', 'good'])
  expect(phase(['paused'], { pause: { until: null } })).toEqual(['Paused', 'neutral'])
  expect(phase(['paused', 'no-quorum'], { pause: { until: null } })).toEqual(['Paused', 'warning'])
  expect(phase(['node-joining', 'node-down'])).toEqual(['Blocked', 'warning'])
  expect(phase(['a-future-code'], { copies: [copyOf(2)] })).toEqual(['Partly blocked', 'warning'])
})

test('nodes are grouped by zone, or else by their outermost tier, but never by host', () => {
  const localities = [
    'host=a',
    'zone=10,host=b',
    'zone=9,rack=1',
    'zone=9,rack=2',
    'region=eu,zone=a',
    'dc=x,rack=1',
    '',
  ]
  const zones = groupByZone(localities.map((locality, i) => ({ ...nodeOf(i + 1), locality })))
  expect(zones.map(({ name, nodes }) => [name, ...nodes.map(({ nodeId }) => nodeId)])).toEqual([
    ['dc=x', 6],
    ['region=eu, zone=a', 5],
    ['zone=9', 3, 4],
    ['zone=10', 2],
    ['', 1, 7],
  ])
})

test('bars share one scale, and show what stays, what leaves and what arrives', () => {
  const [giver, receiver] = [nodeOf(1, { bytes: 400 }, { bytes: 300 }), nodeOf(2, { bytes: 0 }, { bytes: 100 })]
  const scales = scalesOf([giver, receiver])
  expect(barOf(giver, 'bytes', scales)).toEqual({ kept: 0.75, changed: 0.25, direction: 'leaving', target: 0.75 })
  expect(barOf(receiver, 'bytes', scales)).toEqual({ kept: 0, changed: 0.25, direction: 'arriving', target: 0.25 })
  expect(barOf(giver, 'load', scales)?.kept).toBeCloseTo(2 / 3)
  expect(changeOf(giver, 'bytes')).toEqual({ now: '400', target: '300 B' })
  expect(changeOf(nodeOf(3, { bytes: 0 }, { bytes: 2048 }), 'bytes')).toEqual({ now: '0 B', target: '2 KiB' })
})

test('a disk that a plan overfills ends at the edge of its bar, and its text tells the rest', () => {
  const node = nodeOf(1, { diskFill: 0.75 }, { diskFill: 1.2 })
  expect(barOf(node, 'diskFill', scalesOf([node]))).toMatchObject({ kept: 0.75, changed: 0.25, target: 1 })
  expect(changeOf(node, 'diskFill')).toEqual({ now: '75', target: '120 %' })
  expect([node, nodeOf(2)].map(isDiskTight)).toEqual([true, false])
})

test('an unknown figure has no bar, and an empty cluster has empty ones', () => {
  const node = nodeOf(1, { bytes: 0, diskFill: null, load: null })
  expect(barOf(node, 'diskFill', scalesOf([node]))).toBeUndefined()
  expect(changeOf(node, 'load')).toEqual({ now: '–', target: undefined })
  expect(barOf(node, 'bytes', scalesOf([node]))).toMatchObject({ kept: 0, changed: 0 })
  expect(loadUnit({ nodes: [node], loadResources: ['cpu'] })).toBe('too low to compare')
  expect(loadUnit({ nodes: [nodeOf(1)], loadResources: ['link'] })).toBe('link, % of the mean')
})

test('the overview picks the nodes with the most replicas to gain or lose', () => {
  const nodes = [30, 28, 45, 25].map((replicas, i) => nodeOf(i + 1, {}, { replicas }))
  expect(furthestFromTarget(nodes, 2).map(({ nodeId }) => nodeId)).toEqual([3, 4])
  expect(furthestFromTarget(nodes, 9)).toHaveLength(3)
})

test('one node is the bottleneck, and it is amber only while it is full', () => {
  const words = { detail: '', remedy: '', advice: '' }
  const full = { nodeId: 2, resource: 'link', utilization: 1, isFull: true, otherNodes: [3], ...words } as const
  expect([1, 2, 3].map((nodeId) => bottleneckMark(full, nodeId))).toEqual([
    undefined,
    { label: 'Bottleneck', tone: 'warning' },
    { label: 'Also limited', tone: 'neutral' },
  ])
  expect(bottleneckMark({ ...full, isFull: false }, 2)?.tone).toBe('neutral')
})

test('a copy that outgrows its estimate is not finished, and an unknown one is not at 0', () => {
  expect(progressOf(copyOf(2))).toEqual({ fraction: 0.25, text: '16 MiB of 64 MiB' })
  expect(progressOf(copyOf(2, { bytesSent: 70 << 20 }))).toEqual({ fraction: 0.99, text: '70 MiB so far' })
  const fractions = (['waiting', 'finishing', 'unknown'] as const).map(
    (stage) => progressOf(copyOf(2, { stage })).fraction,
  )
  expect(fractions).toEqual([0, 1, undefined])
})
