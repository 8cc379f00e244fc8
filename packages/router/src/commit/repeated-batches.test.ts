import { type CordilleraError, type Key, SeededRandom, sleep, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { Mutation } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import { InMemoryRanges } from '../testing/in-memory-ranges.js'

const SEEDS = Array.from({ length: 25 }, (_, i) => i + 1)
/** A boundary after all keys, so that one range has them all. */
const ONE_RANGE = 'y'
const IDEMPOTENCY = new Uint8Array(32)

const put = (key: Key, ifVersion?: Version): Mutation => {
  return { kind: 'put', key, value: new Uint8Array(1), ...(ifVersion !== undefined && { guard: { ifVersion } }) }
}

class TransactionFixture {
  readonly clock = new ManualClock()
  readonly ranges: InMemoryRanges
  #gateways = 0

  constructor(seed: number) {
    this.ranges = new InMemoryRanges(this.clock, new SeededRandom(seed))
  }

  /** Resolves to the version, or to the key of a failed condition. Each try uses a new gateway. */
  async send(mutations: readonly Mutation[], idempotency?: Uint8Array): Promise<Version | Key> {
    for (;;) {
      const gateway = this.ranges.coordinator(++this.#gateways)
      try {
        return await gateway.write(mutations, this.clock.now() + 5_000, idempotency && (() => idempotency))
      } catch (error) {
        const { code, details } = error as CordilleraError
        if (code === 'VERSION_MISMATCH') return details?.storedKey as Key
        if (code !== 'OUTCOME_UNKNOWN' && code !== 'UNAVAILABLE') throw error
        while (await this.ranges.clean(gateway).catch(() => true));
      }
    }
  }

  /** Sends a batch alone, and removes the intents that lost messages have left. */
  async run(mutations: readonly Mutation[], idempotency?: Uint8Array): Promise<Version | Key> {
    const outcome = await this.clock.run(this.send(mutations, idempotency))
    await this.clock.drain()
    const janitor = this.ranges.coordinator(++this.#gateways)
    while (await this.clock.run(this.ranges.clean(janitor).catch(() => true)));
    return outcome
  }
}

describe.each([
  ['over two ranges', 'm', 'm'],
  ['after a split', ONE_RANGE, 'm'],
  ['after a merge', 'm', ONE_RANGE],
])('a conditional batch that is repeated through another gateway %s', (_, firstBorder, laterBorder) => {
  it('is written once, and both attempts get its version even if they overlap', async () => {
    for (const seed of SEEDS) {
      const world = new TransactionFixture(seed)
      const batch = [put('b', 0), put('x', 0)]
      world.ranges.moveBorder(firstBorder)
      const repeated = sleep(world.clock, 3 * seed).then(() => {
        world.ranges.moveBorder(laterBorder)
        return world.send(batch, IDEMPOTENCY)
      })
      const outcomes = await world.clock.run(Promise.all([world.send(batch, IDEMPOTENCY), repeated]))
      const last = await world.run(batch, IDEMPOTENCY)
      expect(outcomes).toEqual([last, last])
      for (const key of ['b', 'x']) expect(world.ranges.history.get(key)).toMatchObject([{ version: last }])
    }
  })

  // The version of `x` alone does not tell which condition failed, unless there is only one.
  it.each([
    ['the first in its range', [put('b', 0), put('x', 0)]],
    ['the second in its range', [put('b', 0), put('n', 0), put('x', 0)]],
    ['the only one with a condition', [put('b'), put('x', 0)]],
  ])('is refused again for the same key, which is %s', async (_, batch) => {
    for (const seed of SEEDS.slice(0, 5)) {
      const world = new TransactionFixture(seed)
      await world.run([put('x')])
      world.ranges.moveBorder(firstBorder)
      expect(await world.run(batch, IDEMPOTENCY)).toBe('x')
      await world.run([{ kind: 'delete', key: 'x' }])
      world.ranges.moveBorder(laterBorder)
      expect(await world.run(batch, IDEMPOTENCY)).toBe('x')
      expect(world.ranges.history.has('b')).toBe(false)
    }
  })
})
