import { SeededRandom } from '@cordillera/base'
import type { Entry, HardState } from '@cordillera/raft-core'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { MultiRaftLog, type MultiRaftLogOptions } from './multi-raft-log.js'
import { entry, type Fixture, openFixture, readAll, terms } from './testing/log-fixture.js'

/**
 * A model records every state of every group. After a crash, each group must be in exactly one
 * of these states, and in none older than its last flush.
 */
interface TwinState {
  readonly entries: readonly Entry[]
  readonly compactedIndex: number
  readonly compactedTerm: number
  readonly hardState: HardState
  readonly flushedIndex: number
}

interface Twin {
  /** Oldest first. Undefined means that the group does not exist. */
  states: (TwinState | undefined)[]
  durableFrom: number
  /** A crash of only the process keeps this state or a later one. */
  writtenFrom: number
}

const DISK_BYTES = 2 ** 30

const EMPTY: TwinState = {
  entries: [],
  compactedIndex: 0,
  compactedTerm: 0,
  hardState: { term: 0, vote: 0, commitIndex: 0 },
  flushedIndex: 0,
}

type Action =
  | {
      readonly kind: 'append'
      readonly group: number
      readonly back: number
      readonly count: number
      readonly bytes: number
    }
  | { readonly kind: 'vote' | 'compact' | 'flushed' | 'remove' | 'reset'; readonly group: number; readonly by: number }
  | { readonly kind: 'flush'; readonly turns: number }
  | { readonly kind: 'busy'; readonly group: number; readonly rounds: number }
  | { readonly kind: 'unsynced'; readonly group: number; readonly rounds: number; readonly bytes: number }
  | { readonly kind: 'turns'; readonly turns: number }
  | {
      readonly kind: 'crash'
      readonly seed: number
      readonly keep: 'all' | 'none' | 'some'
      readonly openings: readonly number[]
    }
  | { readonly kind: 'close' }

const group = fc.nat(4)
const action: fc.Arbitrary<Action> = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({
      kind: fc.constant('append' as const),
      group,
      back: fc.oneof({ weight: 4, arbitrary: fc.constant(0) }, fc.nat(6)),
      count: fc.integer({ min: 1, max: 8 }),
      bytes: fc.oneof({ weight: 4, arbitrary: fc.nat(200) }, fc.integer({ min: 1000, max: 4000 })),
    }),
  },
  {
    weight: 5,
    arbitrary: fc.record({
      kind: fc.constantFrom('vote' as const, 'compact' as const, 'compact' as const, 'flushed' as const),
      group,
      by: fc.nat(10),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ kind: fc.constantFrom('remove' as const, 'reset' as const), group, by: fc.nat(10) }),
  },
  { weight: 6, arbitrary: fc.record({ kind: fc.constant('flush' as const), turns: fc.constantFrom(0, 1, 2, 3, 50) }) },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant('turns' as const), turns: fc.nat(12) }) },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant('busy' as const), group, rounds: fc.integer({ min: 2, max: 9 }) }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      kind: fc.constant('unsynced' as const),
      group,
      rounds: fc.integer({ min: 1, max: 12 }),
      bytes: fc.constantFrom(10, 10, 3000),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      kind: fc.constant('crash' as const),
      seed: fc.nat(),
      keep: fc.constantFrom('all' as const, 'none' as const, 'some' as const, 'some' as const),
      openings: fc.array(fc.nat(30), { maxLength: 2 }),
    }),
  },
  { weight: 1, arbitrary: fc.constant({ kind: 'close' as const }) },
)

/** These may differ at each start. An entry can be larger than the smallest segment. */
const sizing = fc.record({
  smallSegmentBytes: fc.constantFrom(6 << 10, 8 << 10, 32 << 10),
  grownSegmentBytes: fc.constantFrom(8 << 10, 16 << 10, 32 << 10),
  syncsRarely: fc.boolean(),
  prepareAfterMs: fc.constantFrom(0, 0, 3_600_000),
  freeBytesMin: fc.constantFrom(0, 0, 0, 2 * DISK_BYTES).map((bytes) => () => bytes),
})

class CrashScenario {
  readonly #fixture: Fixture
  readonly #sizings: readonly Partial<MultiRaftLogOptions>[]
  readonly #twins = new Map<number, Twin>()
  /** The current replica of each slot. Ids are never reused. */
  readonly #ids = [1, 2, 3, 4, 5]
  #nextId = 6
  #term = 1
  recoveries = 0
  rewritten = 0
  recycled = 0

  constructor(fixture: Fixture, sizings: readonly Partial<MultiRaftLogOptions>[]) {
    this.#fixture = fixture
    this.#sizings = sizings
  }

  get #options(): MultiRaftLogOptions {
    return { ...this.#fixture.options, ...this.#sizings[(this.recoveries + 1) % this.#sizings.length] }
  }

  async apply(action: Action): Promise<void> {
    switch (action.kind) {
      case 'append':
        return this.#append(action.group, action.back, action.count, action.bytes)
      case 'flush':
        return this.#flush(action.turns)
      case 'busy':
        for (let round = 0; round < action.rounds; round++) {
          this.#append(action.group, 0, 3, 3000)
          this.#change('compact', action.group, 1)
          await this.#flush(50)
        }
        return
      case 'unsynced':
        for (let round = 0; round < action.rounds; round++) {
          this.#append(action.group, 0, 1, action.bytes)
          if (round % 2 === 1) this.#change('compact', action.group, 0)
          await this.#fixture.clock.run(this.#fixture.log.flushUnsynced())
          for (const twin of this.#twins.values()) twin.writtenFrom = twin.states.length - 1
        }
        return
      case 'turns':
        for (let turn = 0; turn < action.turns; turn++) await this.#turn()
        return
      case 'crash':
        this.#crash(action.seed, action.keep)
        for (const turns of action.openings) {
          MultiRaftLog.open(this.#options).catch(() => {})
          for (let turn = 0; turn < turns; turn++) await this.#turn()
          this.#crash(action.seed + turns, action.keep)
        }
        return this.reopen()
      case 'close':
        await this.#fixture.clock.run(this.#fixture.log.close())
        for (const twin of this.#twins.values()) twin.durableFrom = twin.states.length - 1
        return this.reopen()
      default:
        return this.#change(action.kind, action.group, action.by)
    }
  }

  async reopen(): Promise<void> {
    const fixture = this.#fixture
    this.rewritten += fixture.log.stats.rewrittenEntries
    this.recycled += fixture.log.stats.recycledSegments
    fixture.clock.clear()
    fixture.log = await fixture.clock.run(MultiRaftLog.open(this.#options))
    this.recoveries++
    expect(fixture.log.hasUnattributedDamage).toBe(false)
    for (const [id, twin] of this.#twins) await this.#check(id, twin)
    for (const id of fixture.log.groups.keys()) expect(this.#twins.has(id)).toBe(true)
  }

  #append(slot: number, back: number, count: number, bytes: number): void {
    const { group, twin } = this.#open(slot)
    const state = newest(twin)
    const from = Math.max(state.compactedIndex + 1, group.lastIndex + 1 - back)
    if (from <= group.lastIndex) this.#term++
    const added: Entry[] = []
    for (let i = 0; i < count; i++) added.push(entry(from + i, i > 4 ? this.#term + 1 : this.#term, bytes))
    if (count > 5) this.#term++
    group.append(added, undefined)
    const kept = state.entries.filter((each) => each.index < from)
    // Any prefix of an append may survive a crash.
    for (let i = 1; i <= count; i++) twin.states.push({ ...state, entries: [...kept, ...added.slice(0, i)] })
  }

  #change(kind: 'vote' | 'compact' | 'flushed' | 'remove' | 'reset', slot: number, by: number): void {
    const { id, group, twin } = this.#open(slot)
    const state = newest(twin)
    if (kind === 'vote') {
      const hardState = {
        term: this.#term++,
        vote: by,
        commitIndex: Math.max(state.compactedIndex, group.lastIndex - by),
      }
      group.append([], hardState)
      twin.states.push({ ...state, hardState })
    } else if (kind === 'compact') {
      const index = Math.max(state.compactedIndex, group.lastIndex - by)
      const compactedTerm = group.termAt(index)!
      group.compactTo(index)
      const entries = state.entries.filter((each) => each.index > index)
      twin.states.push({ ...state, entries, compactedIndex: index, compactedTerm })
    } else if (kind === 'flushed') {
      const flushedIndex = Math.max(state.flushedIndex, group.lastIndex - by)
      group.recordFlushed(flushedIndex)
      twin.states.push({ ...state, flushedIndex })
    } else if (kind === 'reset') {
      const index = group.lastIndex + 1 + by
      group.reset(index, this.#term)
      twin.states.push({ ...state, entries: [], compactedIndex: index, compactedTerm: this.#term })
    } else {
      this.#fixture.log.removeGroup(id)
      twin.states.push(undefined)
      this.#ids[slot] = this.#nextId++
    }
  }

  async #flush(turns: number): Promise<void> {
    const marks = [...this.#twins].map(([id, twin]) => [id, twin, twin.states.length - 1] as const)
    let isDone = false
    const flushed = this.#fixture.log.flush().then(() => {
      isDone = true
      for (const [, twin, mark] of marks) twin.durableFrom = Math.max(twin.durableFrom, mark)
    })
    for (let turn = 0; turn < turns && !isDone; turn++) await this.#turn()
    if (turns >= 50) await this.#fixture.clock.run(flushed)
  }

  #crash(seed: number, keep: 'all' | 'none' | 'some'): void {
    if (keep === 'all')
      for (const twin of this.#twins.values()) twin.durableFrom = Math.max(twin.durableFrom, twin.writtenFrom)
    this.#fixture.disk.crash({ keep: keep === 'some' ? new SeededRandom(seed) : keep })
    this.#fixture.clock.clear()
  }

  async #turn(): Promise<void> {
    this.#fixture.clock.step()
    for (let i = 0; i < 60; i++) await undefined
  }

  #open(slot: number): { id: number; group: NonNullable<ReturnType<MultiRaftLog['groups']['get']>>; twin: Twin } {
    const { log } = this.#fixture
    const id = this.#ids[slot]!
    let twin = this.#twins.get(id)
    if (!twin) {
      twin = { states: [undefined, EMPTY], durableFrom: 0, writtenFrom: 0 }
      this.#twins.set(id, twin)
    }
    if (newest(twin) === undefined) twin.states.push(EMPTY)
    return { id, group: log.groups.get(id) ?? log.createGroup(id), twin }
  }

  async #check(id: number, twin: Twin): Promise<void> {
    const group = this.#fixture.log.groups.get(id)
    const candidates = twin.states.slice(twin.durableFrom)
    const wanted = candidates.map(describe)
    const found = group ? await this.#describeFound(id) : 'absent'
    expect(wanted, `replica ${id}`).toContain(found)
    const position = wanted.lastIndexOf(found)
    twin.states = [candidates[position]]
    twin.durableFrom = 0
    twin.writtenFrom = 0
  }

  async #describeFound(id: number): Promise<string> {
    const group = this.#fixture.log.groups.get(id)!
    expect(group.damaged, `replica ${id} is damaged`).toBe(false)
    expect(group.termAt(group.compactedIndex)).toBeDefined()
    const found = await readAll(this.#fixture, id)
    for (const each of found) expect(group.termAt(each.index)).toBe(each.term)
    return describe({
      entries: found,
      compactedIndex: group.compactedIndex,
      compactedTerm: group.termAt(group.compactedIndex)!,
      hardState: group.hardState,
      flushedIndex: group.recoveredFlushedIndex,
    })
  }
}

function newest(twin: Twin): TwinState {
  return twin.states[twin.states.length - 1]!
}

function describe(state: TwinState | undefined): string {
  if (!state) return 'absent'
  const { term, vote } = state.hardState
  const lengths = state.entries.reduce((sum, each) => sum + each.bytes.length, 0)
  const log = `(${state.compactedIndex}@${state.compactedTerm}) ${terms(state.entries)} ${lengths}`
  return `${log} | ${term} for ${vote} | flushed ${state.flushedIndex}`
}

it('recovers each group to its last flushed state or a later one after any crash', async () => {
  let recoveries = 0
  let rewritten = 0
  let recycled = 0
  const runs = fc.array(action, { minLength: 10, maxLength: 120 })
  const sizings = fc.array(sizing, { minLength: 1, maxLength: 3 })
  await fc.assert(
    fc.property(runs, sizings, async (actions, sizings) => {
      const fixture = await openFixture({
        segmentBytes: 32 << 10,
        cacheBytesMax: 8 << 10,
        sealAfterMs: 5,
        ...sizings[0],
      })
      fixture.disk.capacityBytes = DISK_BYTES
      const run = new CrashScenario(fixture, sizings)
      for (const each of actions) await run.apply(each)
      await run.apply({ kind: 'crash', seed: 0, keep: 'all', openings: [] })
      recoveries += run.recoveries
      rewritten += run.rewritten
      recycled += run.recycled
    }),
    { numRuns: 300 },
  )
  expect(recoveries).toBeGreaterThan(300)
  expect(rewritten).toBeGreaterThan(100)
  expect(recycled).toBeGreaterThan(50)
})
