import { CordilleraError, SeededRandom, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { InMemoryRanges } from '../testing/in-memory-ranges.js'

// The real coordinator runs against the real apply logic. Steps are duplicated, lost and reordered,
// so a commit that follows its lock step at once also overtakes it.

const COUNTERS = ['c', 'p']

async function play(seed: number) {
  const clock = new ManualClock()
  const random = new SeededRandom(seed)
  const ranges = new InMemoryRanges(clock, random)
  const events = Array.from({ length: 12 }, (_, i) => ({
    key: `${'dx'[random.below(2)]}${i}`,
    by: 2 ** i,
    counters: [['c'], ['p'], COUNTERS][random.below(3)]!,
    idempotency: random.below(3) === 0 ? Buffer.alloc(32, i) : undefined,
    acknowledged: new Set<number>(),
  }))
  const write = async (nodeId: number) => {
    let isDead = false
    const coordinator = ranges.coordinator(nodeId, () => isDead)
    if (random.below(4) === 0) clock.after(random.below(600), () => (isDead = true))
    for (let i = 0; i < 6; i++) {
      const { key, by, counters, idempotency, acknowledged } = events[random.below(events.length)]!
      const event = { kind: 'put', key, value: Buffer.from('event'), guard: { ifVersion: 0 } } as const
      const adds = counters.map((counter) => ({ kind: 'add', key: counter, by }) as const)
      try {
        acknowledged.add(
          await coordinator.write([event, ...adds], clock.now() + 5_000, idempotency && (() => idempotency)),
        )
      } catch (error) {
        if (!(error instanceof CordilleraError) || error.code === 'CORRUPT') throw error
      }
    }
  }
  let isBusy = true
  const janitor = ranges.coordinator(50)
  const disturb = async () => {
    while (isBusy) {
      await sleep(clock, 1 + random.below(200))
      if (random.below(3) === 0) ranges.moveBorder()
      else if (random.below(4) === 0) await ranges.clean(janitor).catch(() => {})
    }
  }
  const disturbing = disturb()
  await clock.run(Promise.race([Promise.all([1, 2, 3].map(write)), sleep(clock, 40_000)]))
  isBusy = false
  await clock.run(Promise.all([disturbing, sleep(clock, 2_000)]))
  while (await clock.run(ranges.clean(janitor).catch(() => true))) await clock.run(sleep(clock, 5))
  return { events, history: ranges.history }
}

it('a counter rises once for each event, at the version of that event', { timeout: 120_000 }, async () => {
  let acknowledgedCount = 0
  await fc.assert(
    fc.property(fc.nat(), async (seed) => {
      const { events, history } = await play(seed)
      const stored = events.flatMap((event) =>
        (history.get(event.key) ?? []).map(({ version }) => ({ version, event })),
      )
      stored.sort((a, b) => a.version - b.version)
      for (const counter of COUNTERS) {
        let sum = 0
        const own = stored.filter(({ event }) => event.counters.includes(counter))
        const sums = own.map(({ version, event }) => {
          sum += event.by
          return { version, value: String(sum) }
        })
        expect(history.get(counter) ?? []).toEqual(sums)
      }
      for (const { key, acknowledged } of events) {
        const versions = (history.get(key) ?? []).map(({ version }) => version)
        expect(versions.length).toBeLessThanOrEqual(1)
        if (acknowledged.size > 0) expect([...acknowledged]).toEqual(versions)
        acknowledgedCount += acknowledged.size
      }
    }),
    { numRuns: Number(process.env.CORDILLERA_RUNS ?? 150) },
  )
  expect(acknowledgedCount).toBeGreaterThan(500)
})
