import { CordilleraError, type Key, keyAfter, SeededRandom, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { TransactionCoordinator } from '../commit/transaction-coordinator.js'
import { type Change, changeAt, InMemoryRanges } from '../testing/in-memory-ranges.js'
import { runTransaction, type TransactionHost } from './run-transaction.js'
import type { Isolation, TransactionView } from './transaction-view.js'

/**
 * Compares the real coordinator and apply logic with a map on which the committed transactions run
 * serially, in version order.
 */
const KEYS = ['b', 'd', 'g', 'n', 'r', 'x']

interface Attempt {
  readonly at: Version
  readonly isolation: Isolation
  /** Reads, except those of the transaction's own writes. */
  readonly seen: Map<Key, string | undefined>
  readonly wrote: Map<Key, string | undefined>
  /** 0 if not committed, undefined if the outcome is unknown. */
  version: Version | undefined
}

class TransactionFixture {
  readonly clock = new ManualClock()
  readonly attempts: Attempt[] = []
  readonly ranges: InMemoryRanges
  readonly #random: SeededRandom
  #values = 0

  constructor(seed: number) {
    this.#random = new SeededRandom(seed)
    this.ranges = new InMemoryRanges(this.clock, this.#random)
  }

  /** Runs the clients while some die, cleanup runs too early, and range boundaries move. */
  async play(clients: number): Promise<void> {
    const janitor = this.ranges.coordinator(50)
    const isBusy = { value: true }
    const disturb = async (): Promise<void> => {
      while (isBusy.value) {
        await this.#pause(60)
        if (this.#random.below(3) === 0) this.ranges.moveBorder()
        else if (this.#random.below(4) === 0) await this.ranges.clean(janitor).catch(() => {})
      }
    }
    const working = Array.from({ length: clients }, (_, i) => this.#client(i + 1))
    const disturbing = disturb()
    await this.clock.run(Promise.race([Promise.all(working), this.#pause(20_000)]))
    isBusy.value = false
    await this.clock.run(disturbing)
    // Let delayed duplicates arrive.
    await this.clock.run(this.#pause(2_000))
    const clean = async (): Promise<void> => {
      while (await this.ranges.clean(janitor).catch(() => true)) await this.#pause(5)
    }
    await this.clock.run(clean())
  }

  async #client(nodeId: number): Promise<void> {
    let isDead = false
    const coordinator = this.ranges.coordinator(nodeId, () => isDead)
    if (this.#random.below(4) === 0) this.clock.after(this.#random.below(600), () => (isDead = true))
    for (let i = 0; i < 4; i++) {
      const isolation = this.#random.below(2) === 0 ? 'snapshot' : 'serializable'
      await runTransaction(this.#host(coordinator, isolation), isolation, (view) => this.#act(view)).catch((error) => {
        if (!(error instanceof CordilleraError) || error.code === 'CORRUPT') throw error
      })
    }
  }

  #host(coordinator: TransactionCoordinator, isolation: Isolation): TransactionHost {
    return {
      now: () => this.clock.now(),
      backOff: (tries, sinceMs) => coordinator.backOff(tries, sinceMs),
      get: async (key, at) => {
        const span = { start: key, end: keyAfter(key), reverse: false }
        return (await this.ranges.scan({ ...span, limit: 1, bytesMax: 1, values: true, at })).entries[0]
      },
      scan: (plan) => this.ranges.scan(plan),
      openSnapshot: async () => {
        await this.#pause(10)
        const at = this.ranges.now()
        this.attempts.push({ at, isolation, seen: new Map(), wrote: new Map(), version: 0 })
        return { version: at, close: () => {} }
      },
      commit: async (change) => {
        const attempt = this.attempts.find(({ at }) => at === change.at)!
        attempt.version = undefined
        try {
          attempt.version = await coordinator.commit(change, this.clock.now() + 5_000)
          return attempt.version
        } catch (error) {
          if (error instanceof CordilleraError && error.code !== 'OUTCOME_UNKNOWN') attempt.version = 0
          throw error
        }
      },
    }
  }

  async #act(view: TransactionView): Promise<void> {
    const attempt = this.attempts.find(({ at }) => at === view.at)!
    const pick = (): Key => KEYS[this.#random.below(KEYS.length)]!
    const note = (key: Key, value: Uint8Array | undefined): void => {
      if (attempt.wrote.has(key)) expect(value && Buffer.from(value).toString()).toBe(attempt.wrote.get(key))
      else attempt.seen.set(key, value && Buffer.from(value).toString())
    }
    for (let i = 1 + this.#random.below(5); i > 0; i--) {
      const key = pick()
      const kind = this.#random.below(6)
      if (kind < 2) note(key, (await view.get(key))?.value)
      else if (kind === 2) {
        const [start, end] = [key, pick()].sort() as [Key, Key]
        const span = { start, end, reverse: this.#random.below(2) === 0, limit: 2, bytesMax: 100, values: true }
        const { entries, more } = await view.scan(span)
        const found = new Map(entries.map((entry) => [entry.key, entry.value]))
        if (!more) for (const each of KEYS) if (each >= start && each < end) note(each, found.get(each))
      } else {
        const value = kind === 3 ? undefined : `${++this.#values}`
        attempt.wrote.set(key, value)
        view.write(key, value === undefined ? undefined : Buffer.from(value))
      }
    }
  }

  #pause(mostMs: number): Promise<void> {
    return new Promise((resolve) => this.clock.after(1 + this.#random.below(mostMs), resolve))
  }
}

function committedAt({ wrote, version }: Attempt, history: ReadonlyMap<Key, readonly Change[]>): Version | undefined {
  if (version !== undefined) return version === 0 ? undefined : version
  const [key, value] = [...wrote].find(([, written]) => written !== undefined) ?? []
  return history.get(key!)?.find((change) => change.value === value)?.version
}

describe('interactive transactions', () => {
  it('are atomic and keep their isolation level', {
    timeout: 120_000,
  }, async () => {
    const counts = { committed: 0, conflicts: 0, unknown: 0 }
    await fc.assert(
      fc.property(fc.nat(), fc.integer({ min: 2, max: 5 }), async (seed, clients) => {
        const world = new TransactionFixture(seed)
        await world.play(clients)
        const { history } = world.ranges
        for (const attempt of world.attempts) {
          const { at, isolation, seen, wrote, version } = attempt
          // With an unknown outcome and only deletes, the history cannot identify the attempt.
          const isTraceless = version === undefined && [...wrote.values()].every((value) => value === undefined)
          if (isTraceless) continue
          const committed = committedAt(attempt, history)
          if (version === undefined) counts.unknown++
          else if (version === 0) counts.conflicts++
          else counts.committed++
          for (const [key, value] of wrote) {
            const changes = history.get(key) ?? []
            if (committed === undefined)
              expect(changes.filter((change) => value !== undefined && change.value === value)).toEqual([])
            else {
              expect(changes.find((change) => change.version === committed)).toEqual({ version: committed, value })
              // First committer wins.
              expect(changes.filter((change) => change.version > at && change.version < committed)).toEqual([])
            }
          }
          for (const [key, value] of seen) {
            expect(changeAt(history.get(key), at)?.value).toBe(value)
            const isSerial = committed !== undefined && isolation === 'serializable'
            if (isSerial) expect(changeAt(history.get(key), committed - 1)?.value).toBe(value)
          }
        }
      }),
      { numRuns: Number(process.env.CORDILLERA_RUNS ?? 150) },
    )
    // The run must have produced all three outcomes.
    expect(Math.min(...Object.values(counts))).toBeGreaterThan(20)
  })
})
