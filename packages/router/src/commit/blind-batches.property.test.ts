import { CordilleraError, type Key, SeededRandom, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { Mutation } from '@cordillera/ranges'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { changeAt, InMemoryRanges } from '../testing/in-memory-ranges.js'

/**
 * Runs the real coordinator against the real apply logic. Unconditional batches on the same keys do
 * not wait for each other, but must be atomic and ordered at every timestamp.
 */
const KEYS = ['b', 'd', 'g', 'n', 'r', 'x']

interface Written {
  readonly values: ReadonlyMap<Key, string>
  /** 0 if nothing was written, undefined if the outcome is unknown. */
  version: Version | undefined
}

interface Seen {
  readonly at: Version
  readonly values: ReadonlyMap<Key, string>
}

class TransactionFixture {
  readonly clock = new ManualClock()
  readonly ranges: InMemoryRanges
  readonly written: Written[] = []
  readonly seen: Seen[] = []
  readonly #random: SeededRandom
  #isBusy = true

  constructor(seed: number) {
    this.#random = new SeededRandom(seed)
    this.ranges = new InMemoryRanges(this.clock, this.#random)
  }

  /** If `disturbed`, coordinators die, cleanup runs too early, and range boundaries move. */
  async play(coordinators: number, disturbed: boolean): Promise<void> {
    const janitor = this.ranges.coordinator(50)
    const writing = Array.from({ length: coordinators }, (_, i) => this.#write(i + 1, disturbed))
    const others = [this.#read(), ...(disturbed ? [this.#disturb()] : [])]
    await this.clock.run(Promise.race([Promise.all(writing), this.#pause(20_000)]))
    this.#isBusy = false
    await this.clock.run(Promise.all(others))
    // Let delayed duplicates arrive.
    await this.clock.run(this.#pause(2_000))
    const clean = async (): Promise<void> => {
      while (await this.ranges.clean(janitor).catch(() => true)) await this.#pause(5)
    }
    await this.clock.run(clean())
  }

  async #write(nodeId: number, disturbed: boolean): Promise<void> {
    let isDead = false
    const coordinator = this.ranges.coordinator(nodeId, () => isDead)
    if (disturbed && this.#random.below(4) === 0) this.clock.after(this.#random.below(600), () => (isDead = true))
    for (let i = 0; i < 6; i++) {
      const keys = KEYS.filter(() => this.#random.below(3) > 0)
      if (keys.length === 0) continue
      const values = new Map(keys.map((key) => [key, `${nodeId}.${i}`]))
      const written: Written = { values, version: undefined }
      this.written.push(written)
      const mutations = [...values].map(([key, value]): Mutation => ({ kind: 'put', key, value: Buffer.from(value) }))
      try {
        written.version = await coordinator.write(mutations, this.clock.now() + 5_000)
      } catch (error) {
        if (!(error instanceof CordilleraError) || error.code === 'CORRUPT') throw error
        if (error.code !== 'OUTCOME_UNKNOWN') written.version = 0
      }
    }
  }

  async #read(): Promise<void> {
    while (this.#isBusy) {
      await this.#pause(30)
      const span = { start: 'a', end: 'z', reverse: false, limit: 100, bytesMax: 1_000, values: true }
      const { at, entries } = await this.ranges.scan({ ...span, at: this.ranges.now() })
      this.seen.push({ at, values: new Map(entries.map(({ key, value }) => [key, Buffer.from(value).toString()])) })
    }
  }

  async #disturb(): Promise<void> {
    const janitor = this.ranges.coordinator(51)
    while (this.#isBusy) {
      await this.#pause(60)
      if (this.#random.below(3) === 0) this.ranges.moveBorder()
      else if (this.#random.below(4) === 0) await this.ranges.clean(janitor).catch(() => {})
    }
  }

  #pause(mostMs: number): Promise<void> {
    return new Promise((resolve) => this.clock.after(1 + this.#random.below(mostMs), resolve))
  }
}

describe('unconditional batches', () => {
  it('are atomic, and all readers see them in the same order', { timeout: 120_000 }, async () => {
    const counts = { written: 0, unknown: 0 }
    await fc.assert(
      fc.property(fc.nat(), fc.integer({ min: 2, max: 5 }), async (seed, coordinators) => {
        const world = new TransactionFixture(seed)
        await world.play(coordinators, true)
        const { history } = world.ranges
        for (const { values, version } of world.written) {
          const versions = [...values].map(
            ([key, value]) => history.get(key)?.find((change) => change.value === value)?.version ?? 0,
          )
          expect(new Set(versions).size).toBe(1)
          if (version !== undefined) expect(versions[0]).toBe(version)
          counts[version === undefined ? 'unknown' : 'written']++
        }
        for (const { at, values } of world.seen)
          for (const key of KEYS) expect(values.get(key)).toBe(changeAt(history.get(key), at)?.value)
      }),
      { numRuns: Number(process.env.CORDILLERA_RUNS ?? 150) },
    )
    expect(Math.min(...Object.values(counts))).toBeGreaterThan(20)
  })
})
