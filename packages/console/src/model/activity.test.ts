import type { OperatorInfo } from '@cordillera/api'
import { expect, test } from 'vitest'
import { filterTextOf, lastUndoOf, matches, pageOf } from './activity.js'

test('a filter is plain text, and finds whole numbers', () => {
  const filters = ['', 'SPLIT ', 'range 20', '(hot', 'range 2', '.*']
  expect(filters.filter((filter) => !matches('Split range 20 (hot)', filter))).toEqual(['range 2', '.*'])
})

test('a filter needs all of its words, in any order', () => {
  const filters = ['range 3 split', '7  SPLIT range  3', 'range 4 split', 'range 3 merge']
  expect(filters.map((filter) => matches('Split range 3 on node 4 #7', filter))).toEqual([true, true, false, false])
})

test('a filter finds an operator by its rule, its kind and other forms of its verb', () => {
  const operators = [
    { kind: 'split', reason: 'size: holds 70 MiB, more than the limit of 64 MiB' },
    { kind: 'transfer-leader', nodeId: 2, reason: 'by command' },
    { kind: 'change-replicas', goal: { add: 4, remove: 1 }, reason: 'by command' },
    { kind: 'drain', rangeId: null, nodeId: 2, reason: 'by command' },
  ].map((one: object) =>
    filterTextOf({ operatorId: 1, rangeId: 2, state: 'done', step: 'done', ...one } as OperatorInfo),
  )
  const found = (filter: string) => operators.flatMap((text, i) => (matches(text, filter) ? i : []))
  expect(['size', 'leader', 'moved', 'drained', 'splits'].map(found)).toEqual([[0], [1], [2], [3], [0]])
})

test('only a later operator that reverses the last command has undone it', () => {
  const transfer = (nodeId: number) => ({ kind: 'transfer-leader', nodeId })
  const move = (remove: number, add: number) => ({ kind: 'change-replicas', nodeId: add, goal: { add, remove } })
  const byCommand = (change: object) => ({ ...change, reason: 'by command' })
  const undoIdOf = (...oldestFirst: object[]) => {
    const all = oldestFirst.map((one, i) => ({ operatorId: i, rangeId: 2, state: 'done', reason: 'load', ...one }))
    return lastUndoOf(all.toReversed() as OperatorInfo[], 2)?.undo.operatorId
  }
  expect(undoIdOf(byCommand(transfer(1)), move(3, 4), transfer(2), transfer(4))).toBe(2)
  expect(undoIdOf(byCommand(move(1, 4)), transfer(2), move(4, 5))).toBe(2)
  expect(undoIdOf(byCommand(move(1, 4)), move(2, 1))).toBe(1)
  expect(undoIdOf(transfer(2), byCommand(transfer(1)), { ...transfer(2), state: 'failed' })).toBeUndefined()
  expect(undoIdOf(byCommand(transfer(1)), transfer(2), byCommand(transfer(3)))).toBeUndefined()
  expect(undoIdOf(byCommand(transfer(1)), { ...transfer(2), reason: 'drain: node 1 is draining' })).toBeUndefined()
  expect(undoIdOf(byCommand({ kind: 'split', nodeId: null }), transfer(2), move(1, 4))).toBeUndefined()
})

test('any address leads to a page that exists', () => {
  const all = [...Array(41).keys()]
  expect([null, 'x', '-1', '2.5', '9'].map((wanted) => pageOf(all, wanted).rows[0])).toEqual([0, 0, 0, 20, 40])
})
