import { expect, test } from 'vitest'
import { ClientBudget } from './client-budget.js'
import { decodeBody, encodeBody } from './codec/call-body.js'

const MIB = 1 << 20

function setUp() {
  const deferred: (() => void)[] = []
  const budget = new ClientBudget(64 * MIB, (run) => deferred.push(run))
  const paused = new Set<number>()
  const open = (client: number, user: string) =>
    budget.open(client, user, (isPaused) => (isPaused ? paused.add(client) : paused.delete(client)))
  const turn = () => {
    for (const run of deferred.splice(0)) run()
  }
  return { budget, paused, open, turn }
}

test('a user who reads nothing on many connections leaves room for another user', () => {
  const { budget, open } = setUp()
  for (let client = 1; client <= 100; client++) {
    const account = open(client, 'greedy')
    while (account.admitsReply(MIB)) account.addUnsent(MIB)
  }
  expect(budget.stats.bytes).toBe(42 * MIB)
  expect(budget.accountOf(1)?.isInTheWay).toBe(true)
  expect(open(101, 'modest').admitsReply(12 * MIB)).toBe(true)
  for (let client = 1; client <= 100; client++) budget.close(client)
  expect(budget.stats.bytes).toBe(0)
})

test('requests wait for room, and start in order', () => {
  const { budget, open, turn } = setUp()
  const account = open(1, 'heavy')
  const first = account.tryStart(40 * MIB, false)
  expect(account.tryStart(MIB, false)).toBe(0)
  const started: number[] = []
  const queue = (id: number) =>
    account.tryQueue({
      bytes: 4 * MIB,
      waitingBytes: 4 * MIB,
      isRead: true,
      start: (reserved) => {
        started.push(id)
        account.finish(reserved)
      },
    })
  expect([1, 2, 3].map(queue)).toEqual([true, true, false])
  turn()
  expect(started).toEqual([])
  account.finish(first)
  turn()
  expect(started).toEqual([1, 2])
  expect(budget.stats.bytes).toBe(0)
})

test('of the large frames of a user without room, only the oldest keeps arriving', () => {
  const { paused, open, turn } = setUp()
  const accounts = [1, 2, 3, 4].map((client) => open(client, 'heavy'))
  for (const account of [...accounts, ...accounts]) account.onBytes(5 * MIB)
  accounts[0]!.onBytes(MIB)
  expect([...paused]).toEqual([3, 4])
  accounts[0]!.onFrameComplete()
  turn()
  expect([...paused]).toEqual([])
})

test('the user with the most connections gives one up for another user', () => {
  const { budget, open } = setUp()
  for (const client of [1, 2, 3]) open(client, 'greedy')
  expect([budget.findGreedier('modest'), budget.findGreedier('greedy')]).toEqual([3, undefined])
})

test('a body with too many items is refused, however they are nested', () => {
  const body = encodeBody(new Array(10).fill(new Array(10).fill({})))
  expect(decodeBody(body, 110)).toHaveLength(10)
  expect(() => decodeBody(body, 109)).toThrow('too many items')
})

test('a user whose large values exceed the whole budget leaves room for modest users', () => {
  const { budget, paused, open } = setUp()
  const heavy = open(1, 'heavy')
  expect(heavy.tryStart(48 * MIB, false)).toBeGreaterThan(0)
  heavy.tryQueue({ bytes: 48 * MIB, waitingBytes: 12 * MIB, isRead: false, start: () => {} })
  heavy.onBytes(12 * MIB)
  expect(budget.stats.bytes).toBe(72 * MIB)
  const modest = open(2, 'modest')
  modest.onBytes(MIB / 4)
  modest.onFrameComplete()
  expect([...paused]).toEqual([1])
  expect(modest.tryStart(MIB / 2, false)).toBeGreaterThan(0)
  expect([modest.admitsReply(MIB / 4), modest.admitsReply(2 * MIB)]).toEqual([true, false])
})
