import { SYSTEM_RANGE_ID, systemKey } from '@cordillera/ranges'
import { ORACLE_KEY } from '@cordillera/timestamps'
import { describe, expect, test } from 'vitest'
import { checkCounter, checkDrained, checkRepaired, checkSnapshot, differences, wrongSum } from './invariants.js'

describe('the snapshot check', () => {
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
  ])('accepts %j after %j was acknowledged', (values, before) => {
    expect(checkSnapshot(values, before)).toBeUndefined()
  })

  test.each([
    ['writes seen out of order', [0, 1, 0], [0, 0, 0]],
    ['values two rounds apart', [2, 1, 0], [0, 0, 0]],
    ['a stale snapshot', [0, 0, 0], [1, 0, 0]],
    ['a missing key', [1, 1, 0], [1, 1, 1]],
  ])('rejects %s', (_, values, before) => {
    expect(checkSnapshot(values, before)).toContain(`shows ${values}, after ${before}`)
  })
})

test('a counter that is too high or too low is reported', () => {
  expect([checkCounter(0, 0), checkCounter(4, 4)]).toEqual([undefined, undefined])
  expect(checkCounter(5, 4)).toContain('at 5 after 4')
  expect(checkCounter(0, 1)).toContain('at 0 after 1')
})

test('a wrong sum of balances is reported', () => {
  expect(wrongSum([100, 0, 200], 100)).toBeUndefined()
  expect(wrongSum([100, 0, 199], 100)).toBe(299)
  expect(wrongSum([0, 0, 0], 100)).toBe(0)
})

describe('the replica comparison', () => {
  const held = (address: string, ...entries: [string, string][]) => ({ address, data: new Map(entries) })

  test('accepts equal data', () => {
    expect(differences(held('a', ['x', '1'], ['y', '']), held('b', ['y', ''], ['x', '1']))).toEqual([])
  })

  test.each([
    ['a different value', held('b', ['x', '2']), /"x": a 1, b 2/],
    ['an empty value', held('b', ['x', '']), /"x": a 1, b $/],
    ['a missing key', held('b'), /"x": a 1, b undefined/],
    ['an extra key', held('b', ['x', '1'], ['y', '']), /"y": a undefined, b $/],
  ])('reports %s', (_, other, detail) => {
    const found = differences(held('a', ['x', '1']), other)
    expect(found).toHaveLength(1)
    expect(found[0]).toMatch(detail)
  })

  test('ignores system keys that are written during shutdown', () => {
    expect(differences(held('a', [ORACLE_KEY, '1'], [`${systemKey('next')}x`, '1']), held('b'))).toEqual([])
  })
})

describe('a machine', () => {
  const range = { rangeId: 7, isIdle: true, lastIndex: 5, commitIndex: 5, appliedIndex: 5, intentsAndRecords: 0 }
  const queues = (change: Partial<typeof range>, routerOperations = 0) =>
    checkDrained({ address: 'a', routerOperations, replicas: [{ ...range, ...change }] })

  test('passes when it is idle', () => {
    expect(queues({})).toEqual([])
    expect(queues({ rangeId: SYSTEM_RANGE_ID, isIdle: false, lastIndex: 9 })).toEqual([])
  })

  test('fails with queued work', () => {
    expect(queues({}, 1)).toEqual(['queues: 1 operations wait in the router of a'])
    expect(queues({ lastIndex: 6 })).toEqual(['queues: range 7 of a has applied 5, committed 5 of 6'])
    expect(queues({ isIdle: false })).toHaveLength(1)
  })

  test('fails with leftover intents, even in the system range', () => {
    expect(queues({ intentsAndRecords: 2 })).toEqual(['transactions: 2 intents and records are left in range 7 of a'])
    expect(queues({ rangeId: SYSTEM_RANGE_ID, intentsAndRecords: 1 })).toHaveLength(1)
  })

  const peers = (...types: string[]) => types.map((type, i) => ({ replicaId: i + 1, nodeId: i + 1, type }) as never)
  const broken = (change: object, quarantined = 0) => {
    const descriptor = { rangeId: 7, replicas: peers('voter', 'voter', 'voter') }
    const replica = { replicaId: 1, isMember: true, descriptor, ...change }
    return checkRepaired({ address: 'a', quarantined, replicas: [replica] }, new Set([1, 2, 3, 4]))
  }
  const described = (replicas: never[], more = {}) => ({ descriptor: { rangeId: 7, replicas, ...more } })

  test('passes when it needs no repair', () => {
    expect(broken({})).toEqual([])
    // A replica on a dead node may stay until it is replaced.
    expect(
      broken(described([...peers('voter', 'voter', 'voter'), { replicaId: 9, nodeId: 9, type: 'learner' } as never])),
    ).toEqual([])
  })

  test('fails with an unfinished repair or merge', () => {
    expect(broken({}, 2)).toEqual(['repair: 2 replicas of a are not replaced'])
    expect(broken({ isMember: false })).toHaveLength(1)
    expect(broken(described(peers('voter', 'voter', 'voter', 'voter')))).toHaveLength(1)
    expect(broken(described(peers('voter', 'voter', 'learner')))[0]).toContain('3@3 learner')
    expect(
      broken(described([...peers('voter', 'voter'), { replicaId: 5, nodeId: 2, type: 'voter' } as never])),
    ).toHaveLength(1)
    expect(broken(described(peers('voter', 'voter', 'voter'), { merge: { rightId: 8 } }))[0]).toContain('"rightId":8')
  })
})
