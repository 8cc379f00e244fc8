import type { Descriptor, ReplicaType } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import {
  decideAddition,
  decideRemoval,
  decideReplacement,
  isSuperseded,
  type VoterCondition,
} from './replica-change-steps.js'

/** Replicas as `id@node type`. */
function range(...specs: readonly string[]): Descriptor {
  const replicas = specs.map((replica) => {
    const [, replicaId, nodeId, type] = /^(\d+)@(\d+) (\w+)$/.exec(replica)!
    return { replicaId: Number(replicaId), nodeId: Number(nodeId), type: type as ReplicaType }
  })
  return { rangeId: 7, start: 'a', end: null, epoch: { version: 1, confVersion: 1 }, replicas }
}

const goal = { replicaId: 2, nodeId: 4 }
const caughtUp = (): boolean => true
const behind = (): boolean => false

describe('replacing a replica', () => {
  it('adds a learner, waits for it, and swaps it in', () => {
    expect(decideReplacement(range('1@1 voter', '2@2 voter', '3@3 voter'), goal, caughtUp)).toEqual({
      kind: 'add',
      nodeId: 4,
    })
    const added = range('1@1 voter', '2@2 voter', '3@3 voter', '9@4 learner')
    expect(decideReplacement(added, goal, behind)).toEqual({ kind: 'wait', reason: 'behind' })
    expect(decideReplacement(added, goal, caughtUp)).toEqual({
      kind: 'swap',
      changes: [
        { kind: 'promote', replicaId: 9, nodeId: 4 },
        { kind: 'remove', replicaId: 2, nodeId: 2 },
      ],
    })
    const joint = range('1@1 voter', '2@2 outgoing', '3@3 voter', '9@4 incoming')
    expect(decideReplacement(joint, goal, caughtUp)).toEqual({ kind: 'wait', reason: 'joint' })
    expect(decideReplacement(range('1@1 voter', '3@3 voter', '9@4 voter'), goal, behind)).toEqual({ kind: 'done' })
  })

  it('allows the same node, but not the node of another voter', () => {
    const here = { replicaId: 2, nodeId: 2 }
    const voters = ['1@1 voter', '2@2 voter', '3@3 voter']
    expect(decideReplacement(range(...voters), here, caughtUp)).toEqual({ kind: 'add', nodeId: 2 })
    expect(decideReplacement(range(...voters, '9@2 learner'), here, caughtUp).kind).toBe('swap')
    expect(decideReplacement(range(...voters), { replicaId: 2, nodeId: 3 }, caughtUp)).toEqual({ kind: 'impossible' })
  })

  it('replaces a learner with a learner', () => {
    const here = { replicaId: 9, nodeId: 4 }
    expect(decideReplacement(range('1@1 voter', '9@4 learner'), here, caughtUp)).toEqual({ kind: 'add', nodeId: 4 })
    expect(decideReplacement(range('1@1 voter', '9@4 learner', '10@4 learner'), here, caughtUp)).toEqual({
      kind: 'swap',
      changes: [{ kind: 'remove', replicaId: 9, nodeId: 4 }],
    })
  })

  it('first removes a damaged predecessor that is still listed on the same node', () => {
    const voters = ['1@1 voter', '10@2 voter', '3@3 voter']
    expect(decideReplacement(range(...voters, '9@2 learner'), { replicaId: 10, nodeId: 2 }, behind)).toEqual({
      kind: 'change',
      changes: [{ kind: 'remove', replicaId: 9, nodeId: 2 }],
    })
    // An older learner on another node can still catch up.
    expect(decideReplacement(range(...voters, '9@4 learner'), { replicaId: 10, nodeId: 4 }, behind).kind).toBe('wait')
  })

  it('uses the newest learner if the first successor is damaged too', () => {
    const both = ['1@1 voter', '2@2 voter', '3@3 voter', '9@2 learner']
    const [voter, learner] = [
      { replicaId: 2, nodeId: 2 },
      { replicaId: 9, nodeId: 2 },
    ]
    expect(decideReplacement(range(...both), voter, behind).kind).toBe('wait')
    expect(decideReplacement(range(...both), learner, behind)).toEqual({ kind: 'add', nodeId: 2 })
    const third = range(...both, '10@2 learner')
    const isThird = (id: number): boolean => id === 10
    const removed = { kind: 'remove', replicaId: 9, nodeId: 2 }
    expect(decideReplacement(third, learner, isThird)).toEqual({ kind: 'swap', changes: [removed] })
    const promoted = { kind: 'promote', replicaId: 10, nodeId: 2 }
    expect(decideReplacement(third, voter, isThird)).toEqual({
      kind: 'swap',
      changes: [promoted, { kind: 'remove', replicaId: 2, nodeId: 2 }],
    })
    const swapped = range('1@1 voter', '10@2 voter', '3@3 voter', '9@2 learner')
    expect(decideReplacement(swapped, learner, isThird)).toEqual({ kind: 'swap', changes: [removed] })
  })
})

describe('adding a replica', () => {
  it('adds a learner and promotes it once it has caught up', () => {
    expect(decideAddition(range('1@1 voter'), 2, caughtUp)).toEqual({ kind: 'add', nodeId: 2 })
    const learning = range('1@1 voter', '5@2 learner')
    expect(decideAddition(learning, 2, behind)).toEqual({ kind: 'wait', reason: 'behind' })
    const changes = [{ kind: 'promote', replicaId: 5, nodeId: 2 }]
    expect(decideAddition(learning, 2, caughtUp)).toEqual({ kind: 'change', changes })
    expect(decideAddition(range('1@1 voter', '5@2 voter'), 2, behind)).toEqual({ kind: 'done' })
  })

  it('waits during a joint configuration', () => {
    expect(decideAddition(range('1@1 outgoing', '2@3 incoming'), 2, caughtUp)).toMatchObject({
      reason: 'joint',
    })
    expect(decideAddition(range('1@1 voter', '5@2 incoming'), 2, caughtUp)).toMatchObject({ reason: 'joint' })
  })
})

describe('removing a replica', () => {
  it('needs another leader, enough reachable voters and no joint configuration', () => {
    const two = range('1@1 voter', '2@2 voter', '3@3 learner')
    expect(decideRemoval(two, { replicaId: 1, leader: 1 })).toEqual({ kind: 'hand-over' })
    const changes = [{ kind: 'remove', replicaId: 1, nodeId: 1 }]
    expect(decideRemoval(two, { replicaId: 1, leader: 2 })).toEqual({ kind: 'change', changes })
    expect(decideRemoval(two, { replicaId: 9, leader: 1 })).toEqual({ kind: 'done' })
    expect(decideRemoval(range('1@1 voter', '3@3 learner'), { replicaId: 1, leader: 1 })).toEqual({
      kind: 'impossible',
    })
    expect(decideRemoval(range('1@1 voter', '3@3 learner'), { replicaId: 3, leader: 1 })).toMatchObject({
      kind: 'change',
    })
    const three = range('1@1 voter', '2@2 voter', '3@3 voter', '4@4 learner')
    expect(decideRemoval(three, { replicaId: 3, leader: 1, votersLeft: 3 })).toEqual({ kind: 'impossible' })
    expect(decideRemoval(three, { replicaId: 3, leader: 1, votersLeft: 2 })).toMatchObject({ kind: 'change' })
    expect(
      decideRemoval(three, { replicaId: 3, leader: 1, votersLeft: 1, isReachable: (nodeId) => nodeId !== 2 }),
    ).toEqual({ kind: 'unsafe' })
    expect(
      decideRemoval(three, { replicaId: 2, leader: 1, votersLeft: 1, isReachable: (nodeId) => nodeId !== 2 }),
    ).toMatchObject({ kind: 'change' })
    expect(decideRemoval(three, { replicaId: 4, leader: 1, votersLeft: 3 })).toMatchObject({ kind: 'change' })
    expect(decideRemoval(range('1@1 outgoing', '2@2 voter'), { replicaId: 1, leader: 2 })).toMatchObject({
      reason: 'joint',
    })
  })

  it('does not make writes depend on a sick voter, unless they already do', () => {
    const three = range('1@1 voter', '2@2 voter', '3@3 voter')
    const remove = (replicaId: number, ...conditions: VoterCondition[]) =>
      decideRemoval(three, { replicaId, leader: 1, conditionOf: ({ nodeId }) => conditions[nodeId - 1]! })
    expect(remove(2, 'fit', 'fit', 'unhealthy')).toEqual({ kind: 'unsafe' })
    expect(remove(2, 'fit', 'fit', 'behind')).toEqual({ kind: 'wait', reason: 'behind' })
    expect(remove(3, 'fit', 'fit', 'unhealthy')).toMatchObject({ kind: 'change' })
    expect(remove(2, 'unhealthy', 'unhealthy', 'unhealthy')).toMatchObject({ kind: 'change' })
  })
})

it('refuses a new voter only if it would cost the range its healthy majority', () => {
  const three = range('1@1 voter', '2@2 voter', '3@3 voter')
  const without = (sick: readonly number[]) => (nodeId: number) => !sick.includes(nodeId)
  const add = (sick: readonly number[]) => decideAddition(three, 4, () => true, without(sick)).kind
  const move = (replicaId: number, nodeId: number, sick: readonly number[], from = three) =>
    decideReplacement(from, { replicaId, nodeId }, () => true, without(sick)).kind
  expect([add([3, 4]), move(2, 4, [3, 4])]).toEqual(['unsafe', 'unsafe'])
  expect(move(2, 4, [3, 4], range('1@1 voter', '2@2 voter', '3@3 voter', '4@4 learner'))).toBe('unsafe')
  expect([add([3]), add([4]), add([2, 3, 4])]).toEqual(['add', 'add', 'add'])
  expect([move(2, 4, [3]), move(2, 4, [4]), move(2, 4, [1, 3, 4])]).toEqual(['add', 'add', 'add'])
  expect([move(3, 4, [3, 4]), move(3, 3, [3]), move(2, 2, [3])]).toEqual(['add', 'add', 'add'])
})

it('tells a replica that was repaired in place from one that has left its node', () => {
  expect(isSuperseded(range('1@1 voter', '9@2 voter'), 2, 2)).toBe(true)
  expect(isSuperseded(range('1@1 voter', '2@2 voter', '9@2 learner'), 2, 2)).toBe(false)
  expect(isSuperseded(range('1@1 voter', '8@4 voter', '9@2 learner'), 2, 2)).toBe(false)
  expect(isSuperseded(range('1@1 voter', '2@2 voter'), 9, 2)).toBe(false)
})
