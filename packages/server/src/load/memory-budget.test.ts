import { Socket } from 'node:net'
import { ManualClock } from '@cordillera/base'
import { expect, test } from 'vitest'
import { SMALL_BYTES, WAITING_SCANS_MAX } from '../limits.js'
import { MemoryBudget } from './memory-budget.js'

const clock = new ManualClock()

test('the memory of a connection counts until it is released or the connection closes', async () => {
  const budget = new MemoryBudget(clock, 100_000)
  const [one, other] = [new Socket(), new Socket()]
  expect(budget.tryResize(one, 0, 60_000)).toBe(true)
  expect(budget.tryResize(other, 0, 60_000)).toBe(false)
  expect(budget.tryResize(other, 0, SMALL_BYTES)).toBe(true)
  expect(budget.bytes).toBe(60_000)
  expect(budget.tryResize(one, 60_000, 30_000)).toBe(true)
  expect(budget.tryResize(other, 0, 60_000)).toBe(true)
  const closed = new Promise((resolve) => other.once('close', resolve))
  other.destroy()
  await closed
  expect(budget.bytes).toBe(30_000)
  expect(budget.tryResize(other, 60_000, 0)).toBe(true)
  expect(budget.bytes).toBe(30_000)
})

test('reservations wait in order until their deadline', async () => {
  const budget = new MemoryBudget(clock, 1_000_000)
  await budget.reserve(800_000, clock.now() + 1_000)
  const order: string[] = []
  const late = budget.reserve(600_000, clock.now() + 10).catch(({ code }) => order.push(code))
  const large = budget.reserve(900_000, clock.now() + 1_000).then(() => order.push('large'))
  const small = budget.reserve(100_000, clock.now() + 1_000).then(() => order.push('small'))
  await clock.run(late)
  budget.release(800_000)
  await Promise.all([large, small])
  expect(order).toEqual(['OVERLOADED', 'large', 'small'])
  expect(budget.bytes).toBe(1_000_000)
})

test('slow clients are cut off when others need the memory', async () => {
  const budget = new MemoryBudget(clock, 100_000)
  const [slow, other] = [new Socket(), new Socket()]
  budget.tryResize(slow, 0, 60_000)
  await clock.run(new Promise<void>((resolve) => void clock.after(60_000, resolve)))
  expect(budget.tryResize(other, 0, 40_000)).toBe(true)
  expect(slow.destroyed).toBe(false)
  const reserved = budget.reserve(50_000, clock.now() + 1_000)
  expect([slow.destroyed, other.destroyed]).toEqual([true, false])
  await reserved
})

test('the queue of reservations is bounded', async () => {
  const budget = new MemoryBudget(new ManualClock(), 0)
  for (let i = 0; i < WAITING_SCANS_MAX; i++) void budget.reserve(100_000, 1_000)
  await expect(budget.reserve(100_000, 1_000)).rejects.toMatchObject({ code: 'OVERLOADED' })
})

test('neither outsiders nor one user can take the memory of another user', () => {
  const [outsider, greedy, modest] = [new Socket(), new Socket(), new Socket()]
  const users = new Map([
    [greedy, 'greedy'],
    [modest, 'modest'],
  ])
  const budget = new MemoryBudget(clock, 16_000_000, { userOf: (socket) => users.get(socket) })
  while (budget.tryResize(outsider, 0, 100_000));
  expect(budget.bytes).toBe(1_000_000)
  while (budget.tryResize(greedy, 0, 100_000));
  expect(budget.tryReserve(100_000, budget.shareOf(greedy))).toBe(false)
  expect(budget.tryResize(modest, 0, 3_000_000)).toBe(true)
})

test("an outsider's unfinished heads give way to the first head of a user", () => {
  const from = (address: string) => Object.defineProperty(new Socket(), 'remoteAddress', { value: address })
  const users = new Map<Socket, string>()
  const budget = new MemoryBudget(clock, 16_000_000, { userOf: (socket) => users.get(socket) })
  const [watching, fresh] = [from('outside'), from('inside')]
  budget.tryResize(watching, 0, 60_000)
  users.set(watching, 'user')
  budget.tryResize(fresh, 0, 30_000)
  const outsiders = Array.from({ length: 50 }, () => from('outside'))
  for (const outsider of outsiders) budget.tryResize(outsider, 0, 97_000)
  expect(budget.tryResize(fresh, 30_000, 60_000)).toBe(true)
  expect([watching.destroyed, fresh.destroyed]).toEqual([false, false])
  expect(outsiders.filter(({ destroyed }) => !destroyed)).toEqual(outsiders.slice(-9))
  expect(budget.bytes).toBe(2 * 60_000 + 9 * 97_000)
})
