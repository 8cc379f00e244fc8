import { expect, test } from 'vitest'
import { decide } from './decide.js'
import { explainRange } from './explain.js'
import { type SmallCluster, smallCluster } from './testing/small-cluster.js'

const nodes = ['', '', '', '']
const on = [1, 2, 3]
const busy = { on, readsPerSec: 9_000, loadSplit: { kind: 'key', key: 'k' } } as const

test.each<[string, boolean, SmallCluster]>([
  ['dead-node', true, { nodes, states: { 3: 'dead' }, ranges: [on] }],
  ['under-replicated', true, { nodes, ranges: [[1, 2]] }],
  ['decommission', true, { nodes, states: { 1: 'decommissioning' }, ranges: [on] }],
  ['drain', true, { nodes, states: { 1: 'draining' }, ranges: [on] }],
  ['size', true, { nodes, ranges: [{ on, bytes: 1 << 30 }] }],
  ['replica-count', false, { nodes, ranges: Array(8).fill(on) }],
  ['leader-count', false, { nodes: ['', '', ''], ranges: Array(8).fill(on) }],
  ['failure-domain', false, { nodes: ['zone=a', 'zone=a', 'zone=b', 'zone=c'], ranges: [on] }],
  ['small-neighbours', false, { nodes: ['', '', ''], ranges: [on, [2, 1, 3]].map((on) => ({ on, bytes: 1 })) }],
  ['load', false, { nodes, settings: { rangeSplitEagerly: true }, ranges: [busy] }],
])('%s goes on during a pause: %s', (code, goesOn, small) => {
  const state = smallCluster(small)
  const paused = { ...state, settings: { ...state.settings, pausedForMs: 1 } }
  const decision = decide(state).find((one) => one.code === code)!
  expect(decide(paused)).toEqual(goesOn ? [decision] : [])
  const explained = explainRange(paused, decision.operator.rangeId).find(({ kind }) => kind === decision.kind)
  expect(explained).toMatchObject(goesOn ? { verdict: 'do', code } : { verdict: 'wait', code: 'paused' })
  expect(decide({ ...state, settings: { ...state.settings, isScattering: true } })).toEqual(decide(paused))
})
