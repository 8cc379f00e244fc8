import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { MemoryBudget, type MemoryPool, type MemoryReservation, SMALL_CALL_BYTES } from './memory-budget.js'
import { ManualClock } from './testing/manual-clock.js'

const MIB = 2 ** 20
const NEVER = Number.POSITIVE_INFINITY

function setUp() {
  const clock = new ManualClock()
  const budget = new MemoryBudget(clock, 90 * MIB)
  return { clock, budget, pool: budget.pool('http') }
}

/** Opens calls of 1 MiB until the user's quota is full. */
function fill(pool: MemoryPool, user: string): MemoryReservation[] {
  const calls: MemoryReservation[] = []
  for (let call = pool.open(user); call.tryHold(MIB); call = pool.open(user)) calls.push(call)
  return calls
}

function expectEmpty(budget: MemoryBudget): void {
  expect([budget.bytes, budget.waitingBytes, budget.waiting.size]).toEqual([0, 0, 0])
  for (const pool of budget.pools.values()) expect([pool.bytes, pool.users.size]).toEqual([0, 0])
}

describe('quotas', () => {
  it('leave room for the next user, and for the next pool', () => {
    const { budget, pool } = setUp()
    const filled = [fill(pool, 'a'), fill(pool, 'b'), fill(budget.pool('peer'), 'a')]
    expect(filled.map((calls) => calls.length)).toEqual([60, 20, 6])
    for (const call of filled.flat()) call.close()
    expectEmpty(budget)
  })

  it('follow the limit of their pool', () => {
    expect(fill(setUp().budget.pool('unauthenticated', 1 / 10), 'a')).toHaveLength(6)
  })

  it('do not hold back an exempt call while it is small', () => {
    const { budget, pool } = setUp()
    pool.open('a').charge(100 * MIB)
    const call = pool.open('a', SMALL_CALL_BYTES)
    expect([call.tryHold(SMALL_CALL_BYTES), call.tryHold(1)]).toEqual([true, false])
    expect(budget.bytes).toBe(100 * MIB)
  })
})

describe('a call without room', () => {
  it("waits in order, and only small calls and other users' calls pass it", async () => {
    const { pool } = setUp()
    const running = fill(pool, 'a')
    const [first, second] = [pool.open('a'), pool.open('a')]
    const waits = [first.hold(3 * MIB, NEVER), second.hold(MIB, NEVER)]
    running.pop()!.close()
    expect([first.bytes, second.bytes]).toEqual([0, 0])
    expect(pool.open('a').tryHold(2 * SMALL_CALL_BYTES)).toBe(false)
    expect(pool.open('a').tryHold(SMALL_CALL_BYTES)).toBe(true)
    expect(pool.open('b').tryHold(MIB)).toBe(true)
    for (const call of running) call.close()
    await Promise.all(waits)
    expect([first.bytes, second.bytes]).toEqual([3 * MIB, MIB])
  })

  it('is refused at its deadline, which lets the next one start', async () => {
    const { clock, pool } = setUp()
    fill(pool, 'a').pop()!.close()
    const late = expect(pool.open('a').hold(2 * MIB, clock.now() + 50)).rejects.toMatchObject({ code: 'OVERLOADED' })
    const next = pool.open('a').hold(MIB, NEVER)
    await clock.advance(50)
    await Promise.all([late, next])
    expect(pool.stats).toEqual({ delayed: 2, refused: 1 })
  })

  it('is refused at once if it can never fit', async () => {
    const call = setUp().pool.open('a')
    await expect(call.hold(46 * MIB, NEVER)).rejects.toMatchObject({ code: 'BATCH_TOO_LARGE' })
  })

  it('stops waiting when it is closed, and takes nothing afterwards', async () => {
    const { budget, pool } = setUp()
    const running = fill(pool, 'a')
    const waiting = running[0]!.hold(5 * MIB, NEVER)
    for (const call of running) call.close()
    await expect(waiting).rejects.toMatchObject({ code: 'CLOSED' })
    running[0]!.charge(MIB)
    expectEmpty(budget)
  })

  it('can wait although another user has too many waiting calls', () => {
    const { pool } = setUp()
    pool.open('a').charge(90 * MIB)
    const wait = (user: string) => pool.open(user).hold(MIB, NEVER)
    while (pool.stats.refused === 0) wait('a').catch(() => {})
    void wait('b')
    expect(pool.stats).toEqual({ delayed: 1_921, refused: 1 })
  })
})

describe('calls that grow in steps, without a deadline,', () => {
  const steps = fc.array(fc.nat(9 * MIB), { minLength: 3, maxLength: 5 })
  const calls = fc.array(fc.record({ pool: fc.nat(1), user: fc.nat(2), steps }), { minLength: 8, maxLength: 30 })

  const check = (run: (memory: MemoryReservation, steps: number[]) => Promise<void>) =>
    fc.assert(
      fc.property(calls, async (calls) => {
        const { budget } = setUp()
        const running = calls.map(async ({ pool, user, steps }) => {
          const memory = budget.pool(String(pool)).open(user)
          await run(memory, steps)
          expect(budget.bytes).toBeLessThan(budget.bytesMax)
          memory.close()
        })
        // Nothing here waits for I/O, so whatever remains after one turn is deadlocked.
        await Promise.race([Promise.all(running), new Promise(setImmediate)])
        expectEmpty(budget)
      }),
    )

  it('never deadlock', () =>
    check(async (memory, steps) => {
      try {
        for (const bytes of steps) await memory.hold(bytes, NEVER)
      } catch (error) {
        expect(error).toMatchObject({ code: 'OVERLOADED' })
      }
    }))

  it('all succeed if they can start again', () =>
    check(async (memory, steps) => {
      await memory.holdGrowing(NEVER, async (count) => {
        for (const bytes of steps) await Promise.resolve(count(bytes))
      })
      expect(memory.bytes).toBe(steps.reduce((sum, bytes) => sum + bytes))
    }))
})
