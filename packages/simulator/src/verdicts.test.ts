import { SYSTEM_RANGE_ID, systemKey } from '@cordillera/ranges'
import { ORACLE_KEY } from '@cordillera/timestamps'
import { describe, expect, test } from 'vitest'
import { differences, miscounted, tornOrOld, unbalanced, undrained, unrepaired } from './verdicts.js'

/** Planted findings: each verdict is shown what it must find, and the same without it. */
describe('a snapshot of what a writer goes round', () => {
  test.each([
    [
      [0, 0, 0],
      [0, 0, 0],
    ],
    [
      [1, 0, 0],
      [0, 0, 0],
    ],
    [
      [3, 3, 2],
      [3, 2, 2],
    ],
  ])('%j after %j is one moment', (cut, before) => {
    expect(tornOrOld(cut, before)).toBeUndefined()
  })

  test.each([
    ['later before earlier', [0, 1, 0], [0, 0, 0]],
    ['two rounds at once', [2, 1, 0], [0, 0, 0]],
    ['before what was acknowledged', [0, 0, 0], [1, 0, 0]],
    ['a key that is gone', [1, 1, 0], [1, 1, 1]],
  ])('%s', (_, cut, before) => {
    expect(tornOrOld(cut, before)).toContain(`shows ${cut}, after ${before}`)
  })
})

test('a counter that counted too often, or forgot', () => {
  expect([miscounted(0, 0), miscounted(4, 4)]).toEqual([undefined, undefined])
  expect(miscounted(5, 4)).toContain('at 5 after 4')
  expect(miscounted(0, 1)).toContain('at 0 after 1')
})

test('accounts that hold another sum', () => {
  expect(unbalanced([100, 0, 200], 100)).toBeUndefined()
  expect(unbalanced([100, 0, 199], 100)).toBe(299)
  expect(unbalanced([0, 0, 0], 100)).toBe(0)
})

describe('replicas', () => {
  const held = (address: string, ...entries: [string, string][]) => ({ address, data: new Map(entries) })

  test('that hold the same', () => {
    expect(differences(held('a', ['x', '1'], ['y', '']), held('b', ['y', ''], ['x', '1']))).toEqual([])
  })

  test.each([
    ['another value', held('b', ['x', '2']), /"x": a 1, b 2/],
    ['an empty value in place of one', held('b', ['x', '']), /"x": a 1, b $/],
    ['a key less', held('b'), /"x": a 1, b undefined/],
    ['a key more', held('b', ['x', '1'], ['y', '']), /"y": a undefined, b $/],
  ])('%s', (_, other, detail) => {
    const found = differences(held('a', ['x', '1']), other)
    expect(found).toHaveLength(1)
    expect(found[0]).toMatch(detail)
  })

  test('but for what the system goes on writing', () => {
    expect(differences(held('a', [ORACLE_KEY, '1'], [`${systemKey('next')}x`, '1']), held('b'))).toEqual([])
  })
})

describe('a machine', () => {
  const range = { rangeId: 7, isIdle: true, lastIndex: 5, commitIndex: 5, appliedIndex: 5, intentsAndRecords: 0 }
  const queues = (change: Partial<typeof range>, routerOperations = 0) =>
    undrained({ address: 'a', routerOperations, replicas: [{ ...range, ...change }] })

  test('at rest', () => {
    expect(queues({})).toEqual([])
    expect(queues({ rangeId: SYSTEM_RANGE_ID, isIdle: false, lastIndex: 9 })).toEqual([])
  })

  test('with something in a queue', () => {
    expect(queues({}, 1)).toEqual(['queues: 1 operations wait in the router of a'])
    expect(queues({ lastIndex: 6 })).toEqual(['queues: range 7 of a is at 5, 5 of 6'])
    expect(queues({ isIdle: false })).toHaveLength(1)
  })

  test('with locks, in the system range too', () => {
    expect(queues({ intentsAndRecords: 2 })).toEqual(['transactions: 2 locks and records are left in range 7 of a'])
    expect(queues({ rangeId: SYSTEM_RANGE_ID, intentsAndRecords: 1 })).toHaveLength(1)
  })

  const places = (...types: string[]) => types.map((type, i) => ({ replicaId: i + 1, nodeId: i + 1, type }) as never)
  const broken = (change: object, silenced = 0) => {
    const descriptor = { rangeId: 7, replicas: places('voter', 'voter', 'voter') }
    const replica = { replicaId: 1, isMember: true, descriptor, ...change }
    return unrepaired({ address: 'a', silenced, replicas: [replica] }, new Set([1, 2, 3, 4]))
  }
  const described = (replicas: never[], more = {}) => ({ descriptor: { rangeId: 7, replicas, ...more } })

  test('that is in order', () => {
    expect(broken({})).toEqual([])
    // Whoever is on a node that is gone stays until somebody takes its place.
    expect(
      broken(described([...places('voter', 'voter', 'voter'), { replicaId: 9, nodeId: 9, type: 'learner' } as never])),
    ).toEqual([])
  })

  test('with something to be mended', () => {
    expect(broken({}, 2)).toEqual(['repair: 2 replicas of a are not replaced'])
    expect(broken({ isMember: false })).toHaveLength(1)
    expect(broken(described(places('voter', 'voter', 'voter', 'voter')))).toHaveLength(1)
    expect(broken(described(places('voter', 'voter', 'learner')))[0]).toContain('3@3 learner')
    expect(
      broken(described([...places('voter', 'voter'), { replicaId: 5, nodeId: 2, type: 'voter' } as never])),
    ).toHaveLength(1)
    expect(broken(described(places('voter', 'voter', 'voter'), { merge: { rightId: 8 } }))[0]).toContain('"rightId":8')
  })
})
