import { describe, expect, it } from 'vitest'
import { isFlushDue } from './flush-schedule.js'

const LIMITS = { stateFlushBytes: 32_000, stateFlushMs: 30_000 }
const TICK_MS = 100

/** Three stores that receive the same writes and flush instantly. */
class ThreeStores {
  readonly #stores = [1, 2, 3].map((node) => ({ node, unflushed: 0, flushed: 0, at: 0, times: [] as number[] }))
  #now = 0

  /** Returns each store's flush times. `distinct` is the fraction of bytes not overwritten. */
  run(seconds: number, bytesPerTick: number, distinct = 1): number[][] {
    for (const store of this.#stores) store.times = []
    for (const end = this.#now + seconds * 1_000; this.#now < end; this.#now += TICK_MS) {
      for (const store of this.#stores) {
        const [unflushedBytes, bytesToFlush] = [store.unflushed, store.unflushed * distinct]
        const ageMs = this.#now - store.at
        if (isFlushDue(store.node, LIMITS, { unflushedBytes, bytesToFlush, flushedBytes: store.flushed, ageMs })) {
          store.times.push(this.#now)
          store.at = this.#now
          this.#flush(store, distinct)
        }
        store.unflushed += bytesPerTick
      }
    }
    return this.#stores.map(({ times }) => times)
  }

  /** Forces an unscheduled flush. */
  flush(...nodes: number[]): void {
    for (const store of this.#stores) if (nodes.includes(store.node)) this.#flush(store, 1)
  }

  #flush(store: { unflushed: number; flushed: number }, distinct: number): void {
    store.flushed += store.unflushed * distinct
    store.unflushed = 0
  }
}

/** The smallest gap between two flushes, as a fraction of one store's flush period. */
function leastGap(times: readonly number[][]): number {
  const all = times.flat().sort((a, b) => a - b)
  const period = ((all[all.length - 1]! - all[0]!) * times.length) / (all.length - 1)
  return Math.min(...all.slice(1).map((at, i) => at - all[i]!)) / period
}

describe('stores that receive the same writes', () => {
  it('stay staggered for hours at any write rate', () => {
    for (const bytes of [320, 731, 1_777]) {
      const times = new ThreeStores().run(10_000, bytes)
      expect(leastGap(times.map((list) => list.slice(1)))).toBeGreaterThan(0.12)
      for (const { length } of times) expect(Math.abs(length - (100_000 * bytes) / 32_000)).toBeLessThan(3)
    }
  })

  it('return to their phases after a forced flush', () => {
    for (const nodes of [[1, 2, 3], [2]]) {
      const stores = new ThreeStores()
      stores.run(33, 777)
      stores.flush(...nodes)
      stores.run(10, 777)
      expect(leastGap(stores.run(100, 777))).toBeGreaterThan(0.12)
    }
  })

  it('flush small memtables by age, on time and rarely together', () => {
    const times = new ThreeStores().run(3_000, 1)
    for (const list of times)
      for (const [i, at] of list.slice(1).entries()) expect(at - list[i]!).toBeLessThanOrEqual(30_000)
    const [first, ...others] = times
    const together = first!.filter((at) => others.flat().some((other) => Math.abs(other - at) < 1_000))
    expect(together.length / first!.length).toBeLessThan(0.3)
  })
})

it('waits for up to twice the size if keys are overwritten, and never flushes an empty memtable', () => {
  for (const { length } of new ThreeStores().run(400, 3_200, 0.001)) {
    // Age alone would give 18 flushes, and counting every byte 400.
    expect(length).toBeGreaterThan(150)
    expect(length).toBeLessThan(380)
  }
  const nothing = { bytesToFlush: 0, unflushedBytes: 0, flushedBytes: 0, ageMs: 1e9 }
  expect(isFlushDue(1, LIMITS, nothing)).toBe(false)
})
