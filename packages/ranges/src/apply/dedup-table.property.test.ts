import { SeededRandom, type Version } from '@cordillera/base'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { OUTCOME_EXPIRED, OUTCOME_FORGOTTEN } from '../commands/outcome.js'
import { type DedupLimits, DedupTable } from './dedup-table.js'

/**
 * Routers write to a range with a tiny dedup table. The network delays, drops and reorders their
 * requests, while the range splits and merges. No operation may run twice.
 */
const LIMITS: DedupLimits = { sessionsMax: 3, outcomesMax: 4, idleMs: 1 }
const ROUTERS = 6
const CUT = 2

interface Operation {
  readonly sequence: number
  /** The half of the range that holds its key. */
  readonly half: 0 | 1
  sentAfter: Version
  mayHaveRun: boolean
}

interface Copy {
  readonly router: FakeRouter
  readonly operation: Operation
  readonly incarnation: number
  readonly lowest: number
  readonly sentAfter: Version
}

class FakeRouter {
  incarnation = 1
  latestSeen: Version = 0
  #next = 1
  readonly waiting: Operation[] = []

  constructor(readonly nodeId: number) {}

  begin(half: 0 | 1): Operation {
    const operation = { sequence: this.#next++, half, sentAfter: this.latestSeen, mayHaveRun: false }
    this.waiting.push(operation)
    return operation
  }

  end(operation: Operation): void {
    this.waiting.splice(this.waiting.indexOf(operation), 1)
  }

  restart(): void {
    this.incarnation++
    this.latestSeen = 0
    this.#next = 1
    this.waiting.length = 0
  }

  copyOf(operation: Operation): Copy {
    const lowest = Math.min(this.#next, ...this.waiting.map(({ sequence }) => sequence))
    const { incarnation } = this
    return { router: this, operation, incarnation, lowest, sentAfter: operation.sentAfter }
  }
}

class DedupFixture {
  /** One table for the whole range, or one for each half. */
  tables = [new DedupTable(LIMITS)]
  readonly ran = new Set<string>()
  readonly #random: SeededRandom
  readonly #routers = Array.from({ length: ROUTERS }, (_, i) => new FakeRouter(i + 1))
  readonly #onTheWay: Copy[] = []
  #time = 10

  constructor(seed: number) {
    this.#random = new SeededRandom(seed)
  }

  step(): void {
    const router = this.#routers[this.#random.below(ROUTERS)]!
    const choice = this.#random.below(100)
    if (choice < 40) this.#send(router, router.begin(this.#random.below(2) as 0 | 1))
    else if (choice < 50 && router.waiting.length > 0) {
      const operation = router.waiting[this.#random.below(router.waiting.length)]!
      operation.mayHaveRun = true
      this.#send(router, operation)
    } else if (choice < 95) this.#deliver()
    else if (choice < 97) this.#cutOrJoin()
    else if (choice < 98) router.restart()
    else this.#time += 1_500
  }

  /** With no lost answers, a write succeeds at once or after fetching a new timestamp. */
  settle(): void {
    this.#onTheWay.length = 0
    for (const router of this.#routers) {
      const operation = router.begin(0)
      if (this.#apply(router.copyOf(operation)) === OUTCOME_FORGOTTEN) {
        operation.sentAfter = ++this.#time
        expect(this.#apply(router.copyOf(operation))).toBeGreaterThan(0)
      }
      router.end(operation)
    }
  }

  #send(router: FakeRouter, operation: Operation): void {
    this.#onTheWay.push(router.copyOf(operation))
  }

  #deliver(): void {
    if (this.#onTheWay.length === 0) return
    const [copy] = this.#onTheWay.splice(this.#random.below(this.#onTheWay.length), 1)
    const { router, operation, incarnation } = copy!
    const outcome = this.#apply(copy!)
    if (incarnation !== router.incarnation || !router.waiting.includes(operation)) return
    if (this.#random.below(4) === 0) operation.mayHaveRun = true
    else if (outcome === OUTCOME_FORGOTTEN && !operation.mayHaveRun) {
      operation.sentAfter = ++this.#time
      this.#send(router, operation)
    } else {
      router.latestSeen = Math.max(router.latestSeen, outcome)
      router.end(operation)
    }
  }

  #apply({ router: { nodeId }, operation, incarnation, lowest, sentAfter }: Copy): number {
    const at = ++this.#time
    const table = this.tables[this.tables.length === 1 ? 0 : operation.half]!
    const session = table.open({ nodeId, incarnation }, lowest, at)
    if (session === 'expired') return OUTCOME_EXPIRED
    const known = session.find(operation.sequence, sentAfter)
    if (known !== undefined) return known
    const name = `${nodeId}.${incarnation}.${operation.sequence}`
    expect(this.ran.has(name), `${name} ran before`).toBe(false)
    this.ran.add(name)
    session.add(operation.sequence, at)
    return at
  }

  #cutOrJoin(): void {
    const [left, right] = this.tables
    this.tables = right === undefined ? [left!.copy(), left!.copy()] : [left!.unite(right)]
    expect(this.tables.length).toBeLessThanOrEqual(CUT)
  }
}

it('eviction never runs an operation twice or locks a router out', async () => {
  await fc.assert(
    fc.property(fc.nat(), (seed) => {
      const world = new DedupFixture(seed)
      for (let i = 0; i < 400; i++) world.step()
      world.settle()
      expect(world.ran.size).toBeGreaterThan(10)
    }),
    { numRuns: 500 },
  )
})
