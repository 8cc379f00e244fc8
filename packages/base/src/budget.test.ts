import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { Budget, type CallMemory, type PortBudget, SMALL_BYTES } from './budget.js'
import { ManualClock } from './manual-clock.js'

const MIB = 2 ** 20
const NEVER = Number.POSITIVE_INFINITY

function setUp() {
  const clock = new ManualClock()
  const budget = new Budget(clock, 90 * MIB)
  return { clock, budget, port: budget.port('http') }
}

/** Opens calls of 1 MiB until the user's share is full. */
function fill(port: PortBudget, user: string): CallMemory[] {
  const calls: CallMemory[] = []
  for (let call = port.open(user); call.tryHold(MIB); call = port.open(user)) calls.push(call)
  return calls
}

function expectEmpty(budget: Budget): void {
  expect([budget.bytes, budget.waitingBytes, budget.waiting.size]).toEqual([0, 0, 0])
  for (const port of budget.ports.values()) expect([port.bytes, port.shares.size]).toEqual([0, 0])
}

describe('shares', () => {
  it('leave room for the next user, and for the next port', () => {
    const { budget, port } = setUp()
    const shares = [fill(port, 'a'), fill(port, 'b'), fill(budget.port('peer'), 'a')]
    expect(shares.map((calls) => calls.length)).toEqual([60, 20, 6])
    for (const call of shares.flat()) call.close()
    expectEmpty(budget)
  })

  it('follow the limit of their port', () => {
    expect(fill(setUp().budget.port('strangers', 1 / 10), 'a')).toHaveLength(6)
  })

  it('do not hold back an exempt call while it is small', () => {
    const { budget, port } = setUp()
    port.open('a').charge(100 * MIB)
    const call = port.open('a', SMALL_BYTES)
    expect([call.tryHold(SMALL_BYTES), call.tryHold(1)]).toEqual([true, false])
    expect(budget.bytes).toBe(100 * MIB)
  })
})

describe('a call without room', () => {
  it("waits in order, and only small calls and other users' calls pass it", async () => {
    const { port } = setUp()
    const running = fill(port, 'a')
    const [first, second] = [port.open('a'), port.open('a')]
    const waits = [first.hold(3 * MIB, NEVER), second.hold(MIB, NEVER)]
    running.pop()!.close()
    expect([first.bytes, second.bytes]).toEqual([0, 0])
    expect(port.open('a').tryHold(2 * SMALL_BYTES)).toBe(false)
    expect(port.open('a').tryHold(SMALL_BYTES)).toBe(true)
    expect(port.open('b').tryHold(MIB)).toBe(true)
    for (const call of running) call.close()
    await Promise.all(waits)
    expect([first.bytes, second.bytes]).toEqual([3 * MIB, MIB])
  })

  it('is refused at its deadline, which lets the next one start', async () => {
    const { clock, port } = setUp()
    fill(port, 'a').pop()!.close()
    const late = expect(port.open('a').hold(2 * MIB, clock.now() + 50)).rejects.toMatchObject({ code: 'OVERLOADED' })
    const next = port.open('a').hold(MIB, NEVER)
    await clock.advance(50)
    await Promise.all([late, next])
    expect(port.stats).toEqual({ delayed: 2, refused: 1 })
  })

  it('is refused at once if it can never fit', async () => {
    const call = setUp().port.open('a')
    await expect(call.hold(46 * MIB, NEVER)).rejects.toMatchObject({ code: 'BATCH_TOO_LARGE' })
  })

  it('stops waiting when it is closed, and takes nothing afterwards', async () => {
    const { budget, port } = setUp()
    const running = fill(port, 'a')
    const waiting = running[0]!.hold(5 * MIB, NEVER)
    for (const call of running) call.close()
    await expect(waiting).rejects.toMatchObject({ code: 'CLOSED' })
    running[0]!.charge(MIB)
    expectEmpty(budget)
  })

  it('can wait although another user has too many waiting calls', () => {
    const { port } = setUp()
    port.open('a').charge(90 * MIB)
    const wait = (user: string) => port.open(user).hold(MIB, NEVER)
    while (port.stats.refused === 0) wait('a').catch(() => {})
    void wait('b')
    expect(port.stats).toEqual({ delayed: 1_921, refused: 1 })
  })
})

describe('calls that grow in steps, without a deadline,', () => {
  const steps = fc.array(fc.nat(9 * MIB), { minLength: 3, maxLength: 5 })
  const calls = fc.array(fc.record({ port: fc.nat(1), user: fc.nat(2), steps }), { minLength: 8, maxLength: 30 })

  const check = (run: (memory: CallMemory, steps: number[]) => Promise<void>) =>
    fc.assert(
      fc.asyncProperty(calls, async (calls) => {
        const { budget } = setUp()
        const running = calls.map(async ({ port, user, steps }) => {
          const memory = budget.port(String(port)).open(user)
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
