import { MemoryBudget, type MemoryReservation, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, test } from 'vitest'
import { ClientMemoryBudget } from './client-memory-budget.js'
import { decodeBody, encodeBody } from './codec/rpc-body.js'
import type { RangeRequest } from './range-request.js'

const MIB = 1 << 20
const READ: RangeRequest = { kind: 'read', rangeId: 4, epochVersion: 1, at: 0, byFollower: false, keys: ['k'] }
const write = (bytes: number): RangeRequest => ({ kind: 'write', rangeId: 4, count: 1, block: Buffer.alloc(bytes) })

function setUp() {
  const clock = new ManualClock()
  const budget = new ClientMemoryBudget(clock, new MemoryBudget(clock, 128 * MIB))
  const paused = new Set<number>()
  const open = (client: number, user: string) =>
    budget.open(client, user, (isPaused) => (isPaused ? paused.add(client) : paused.delete(client)))
  const running = new Map<number, MemoryReservation | undefined>()
  const refused: number[] = []
  const server = {
    isIdle: false,
    serve: (id: number, _: RangeRequest, memory?: MemoryReservation) => running.set(id, memory),
    refuse: (id: number) => refused.push(id),
  }
  /** Fills the user's quota. */
  const fill = (user: string): MemoryReservation => {
    const memory = budget.pool.open(user)
    memory.charge(86 * MIB)
    return memory
  }
  return { budget, paused, open, server, running, refused, fill, wait: (ms = 1) => clock.run(sleep(clock, ms)) }
}

test('a user who reads nothing on many connections leaves room for another user', () => {
  const { budget, open } = setUp()
  for (let client = 1; client <= 100; client++) {
    const account = open(client, 'greedy')
    while (account.maySend(0, MIB)) account.addUnsent(MIB)
  }
  expect(budget.pool.bytes).toBe(85 * MIB)
  expect(open(101, 'modest').maySend(0, 12 * MIB)).toBe(true)
  for (let client = 1; client <= 100; client++) budget.close(client)
  expect(budget.pool.bytes).toBe(0)
})

test('requests wait for room and start in order, unless too many wait or they wait too long', async () => {
  const { budget, open, server, running, refused, fill, wait } = setUp()
  const [account, full] = [open(1, 'heavy'), fill('heavy')]
  account.admit(1, READ, server)
  await wait(10_001)
  for (const id of [2, 3, 4]) account.admit(id, write(4 * MIB), server)
  await wait()
  expect([running.size, refused]).toEqual([0, [1, 4]])
  full.close()
  await wait()
  expect([...running.keys()]).toEqual([2, 3])
  for (const memory of running.values()) memory!.close()
  expect(budget.pool.users.size).toBe(0)
})

test('a request that gets its room just before its connection closes is not served', async () => {
  const { budget, open, server, running, fill, wait } = setUp()
  const full = fill('heavy')
  open(1, 'heavy').admit(1, READ, server)
  full.close()
  budget.close(1)
  await wait()
  expect([running.size, budget.pool.users.size]).toEqual([0, 0])
})

test('waiting reads reserve more if the replies have grown meanwhile', async () => {
  const { open, server, running, fill, wait } = setUp()
  const [account, full] = [open(1, 'heavy'), fill('heavy')]
  for (let id = 1; id <= 20; id++) account.admit(id, READ, server)
  account.maySend(0, 16 * MIB)
  full.close()
  await wait()
  expect(running.size).toBe(5)
})

test('an idle connection runs a small request although its user has no room', () => {
  const { open, server, running, fill } = setUp()
  fill('heavy')
  for (const bytes of [MIB, 100]) open(bytes, 'heavy').admit(bytes, write(bytes), { ...server, isIdle: true })
  expect([...running.keys()]).toEqual([100])
})

test('ten of the largest writes, sent at once, take turns and all find room', () => {
  const { paused, open, server, running } = setUp()
  const senders = Array.from({ length: 10 }, (_, id) => ({ id, account: open(id, 'heavy'), mib: 0 }))
  const request = write(12 * MIB)
  let mostPaused = 0
  for (let round = 0; round < 120; round++) {
    for (const sender of senders.filter(({ mib }) => mib < 12)) {
      const { id, account } = sender
      if (paused.has(id)) continue
      account.onBytes(MIB)
      mostPaused = Math.max(mostPaused, paused.size)
      if (++sender.mib < 12) continue
      account.onFrameComplete()
      account.admit(id, request, server)
      running.get(id)?.close()
    }
  }
  expect([mostPaused, running.size]).toEqual([9, 10])
})

test('a body with too many items is refused, however they are nested', () => {
  const body = encodeBody(new Array(10).fill(new Array(10).fill({})))
  expect(decodeBody(body, 110)).toHaveLength(10)
  expect(() => decodeBody(body, 109)).toThrow('too many items')
})

test('a user with the largest values leaves room for modest users', () => {
  const { paused, open, server, running } = setUp()
  const heavy = open(1, 'heavy')
  for (const id of [1, 2]) heavy.admit(id, write(12 * MIB), server)
  heavy.onBytes(12 * MIB)
  const modest = open(2, 'modest')
  modest.onBytes(MIB)
  expect([...paused]).toEqual([])
  modest.onFrameComplete()
  modest.admit(3, write(MIB), server)
  expect([running.size, modest.maySend(0, MIB)]).toEqual([3, true])
})
