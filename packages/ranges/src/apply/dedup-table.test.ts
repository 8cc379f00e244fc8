import { CLIENT_IDS_FROM, CordilleraError, PROTOCOL_NEWEST } from '@cordillera/base'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { OUTCOME_EXPIRED, OUTCOME_FORGOTTEN } from '../commands/outcome.js'
import { TIMESTAMPS_PER_MS } from '../data/expiry.js'
import { DEDUP_LIMITS, type DedupSessionOutcomes, DedupTable, SESSION_ENDED } from './dedup-table.js'
import { RangeMetadata } from './range-metadata.js'

const decode = (...args: Parameters<typeof RangeMetadata.decode>) => RangeMetadata.decode(...args).dedupTable

function open(table: DedupTable, nodeId: number, lowest: number, at = 1): DedupSessionOutcomes {
  const session = table.open({ nodeId, incarnation: 1 }, lowest, at)
  if (typeof session === 'string') throw new Error(session)
  return session
}

it('knows when it was last used, even by an evicted session', () => {
  const table = new DedupTable({ ...DEDUP_LIMITS, sessionsMax: 2 })
  open(table, 1, 0, 50)
  open(table, 2, 0, 70)
  expect(table.newestUse).toBe(70)
  const read = decode(new RangeMetadata(table).encode(PROTOCOL_NEWEST), { ...DEDUP_LIMITS, sessionsMax: 1 })
  open(read, 3, 0, 60)
  expect(read.newestUse).toBe(70)
})

describe('the dedup table', () => {
  it('matches a naive model and survives encoding, for any order of sequence numbers', async () => {
    const step = fc.record({
      nodeId: fc.integer({ min: 1, max: 3 }),
      lowest: fc.nat(30),
      sequence: fc.nat(40),
      outcome: fc.integer({ min: -50, max: 50 }),
    })
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
        let table = new DedupTable()
        const naive = new Map<number, { lowestOutstanding: number; outcomes: Map<number, number> }>()
        for (const { nodeId, lowest, sequence, outcome } of steps) {
          const twin = naive.get(nodeId) ?? { lowestOutstanding: 0, outcomes: new Map() }
          naive.set(nodeId, twin)
          twin.lowestOutstanding = Math.max(twin.lowestOutstanding, lowest)
          const session = open(table, nodeId, lowest)
          const expected = sequence < twin.lowestOutstanding ? OUTCOME_EXPIRED : twin.outcomes.get(sequence)
          expect(session.find(sequence, 0)).toBe(expected)
          if (expected === undefined) {
            session.add(sequence, outcome)
            twin.outcomes.set(sequence, outcome)
          }
          const bytes = new RangeMetadata(table).encode(PROTOCOL_NEWEST)
          table = decode(bytes)
          expect(Buffer.compare(new RangeMetadata(table).encode(PROTOCOL_NEWEST), bytes)).toBe(0)
        }
        const changes = table.changes
        const copy = table.copy()
        open(copy, 9, 1)
        expect(table.changes).toBe(changes)
        expect(new RangeMetadata(copy).encode(PROTOCOL_NEWEST).length).toBeGreaterThan(
          new RangeMetadata(table).encode(PROTOCOL_NEWEST).length,
        )
      }),
    )
  })

  it('drops the lowest outcomes of a full session, and refuses copies of these operations', () => {
    const { outcomesMax } = DEDUP_LIMITS
    const session = open(new DedupTable(), 1, 1, 50)
    for (let sequence = 2; sequence <= outcomesMax + 2; sequence++) session.add(sequence, sequence)
    const dropped = 1 + outcomesMax / 8
    expect(session.size).toBe(outcomesMax + 1 - outcomesMax / 8)
    expect([dropped, dropped + 1].map((sequence) => session.find(sequence, 49))).toEqual([
      OUTCOME_FORGOTTEN,
      dropped + 1,
    ])
    // Operation 1 was blocked by an intent and never ran, so it may be sent again at 50.
    expect(session.find(1, 50)).toBeUndefined()
  })

  it('evicts the least recently used sessions, and starts them again when they return', () => {
    const { sessionsMax } = DEDUP_LIMITS
    let table = new DedupTable()
    for (let nodeId = 1; nodeId <= sessionsMax; nodeId++) open(table, nodeId, 1, nodeId).add(1, nodeId)
    expect(open(table, 1, 1, sessionsMax + 1).find(1, 0)).toBe(1)
    open(table, CLIENT_IDS_FROM + 1, 1, sessionsMax + 2)
    table = decode(new RangeMetadata(table).encode(PROTOCOL_NEWEST))
    const evicted = 1 + sessionsMax / 8
    const at = sessionsMax + 3
    expect(open(table, 1, 1, at).find(1, 0)).toBe(1)
    expect(open(table, evicted + 1, 1, at).find(1, 0)).toBe(evicted + 1)
    const again = open(table, evicted, 1, at)
    expect([again.find(1, evicted - 1), again.find(2, evicted)]).toEqual([OUTCOME_FORGOTTEN, undefined])
  })

  it('drops idle sessions when new ones come, and ended ones sooner', () => {
    const minute = 60_000 * TIMESTAMPS_PER_MS
    const table = new DedupTable()
    open(table, 1, 1, 1)
    open(table, 2, SESSION_ENDED, 5 * minute)
    open(table, 3, 1, 5 * minute)
    for (let nodeId = 4; nodeId <= 65; nodeId++) open(table, nodeId, 1, 10 * minute + 1)
    const isKnown = (nodeId: number) => open(table, nodeId, 1, 10 * minute + 2).find(1, 0) !== OUTCOME_FORGOTTEN
    expect([1, 2, 3, 65].map(isKnown)).toEqual([false, false, true, true])
  })

  it('refuses operations that either half may have forgotten before a merge', () => {
    const limits = { ...DEDUP_LIMITS, sessionsMax: 1 }
    const [left, right] = [new DedupTable(limits), new DedupTable(limits)]
    open(left, 7, 1, 100).add(1, 100)
    open(left, 8, 1, 200)
    open(right, 7, 1, 150).add(2, 150)
    for (const whole of [left.unite(right), right.unite(left)]) {
      const session = open(whole, 7, 1, 300)
      expect([1, 2].map((sequence) => session.find(sequence, 99))).toEqual([OUTCOME_FORGOTTEN, 150])
      expect(session.find(3, 100)).toBeUndefined()
    }
  })

  it('decodes damaged bytes to a valid table or throws CORRUPT', async () => {
    const table = new DedupTable()
    open(table, 1, 3).add(7, 70)
    const valid = new RangeMetadata(table).encode(PROTOCOL_NEWEST)
    await fc.assert(
      fc.property(fc.nat(valid.length - 1), fc.nat(255), fc.option(fc.nat(valid.length)), (at, byte, length) => {
        const bytes = Buffer.from(valid)
        bytes[at] = byte
        try {
          decode(length === null ? bytes : bytes.subarray(0, length))
        } catch (error) {
          expect(error).toBeInstanceOf(CordilleraError)
          expect((error as CordilleraError).code).toBe('CORRUPT')
        }
      }),
      { numRuns: 2000 },
    )
  })

  it('keeps the outcomes and lowest outstanding numbers of both ranges after a merge', () => {
    const [left, right] = [new DedupTable(), new DedupTable()]
    left.advance(500_000)
    right.advance(900_000)
    open(left, 1, 5).add(7, 70)
    open(right, 1, 9).add(9, 90)
    open(right, 1, 9).add(8, 80)
    open(left, 2, 1).add(3, 30)
    left.open({ nodeId: 3, incarnation: 1 }, 1, 1)
    const later = right.open({ nodeId: 3, incarnation: 2 }, 1, 1) as DedupSessionOutcomes
    later.add(1, 10)
    const united = decode(new RangeMetadata(left.unite(right)).encode(PROTOCOL_NEWEST))
    expect(united.tenMinutesAgo).toBe(900_000)
    const session = open(united, 1, 1)
    expect([7, 8, 9].map((sequence) => session.find(sequence, 0))).toEqual([OUTCOME_EXPIRED, OUTCOME_EXPIRED, 90])
    expect(open(united, 2, 1).find(3, 0)).toBe(30)
    expect(united.open({ nodeId: 3, incarnation: 1 }, 1, 1)).toBe('expired')
    expect((united.open({ nodeId: 3, incarnation: 2 }, 1, 1) as DedupSessionOutcomes).find(1, 0)).toBe(10)
    // The inputs are unchanged.
    expect(open(left, 1, 1).find(7, 0)).toBe(70)
  })
})
