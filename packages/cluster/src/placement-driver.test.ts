import { type Key, ManualClock, silentLogger, sleep } from '@cordillera/base'
import type { RangeOperations } from '@cordillera/range-operations'
import { type Descriptor, systemKey } from '@cordillera/ranges'
import type { SystemTable, TableRow } from '@cordillera/router'
import { Calls } from '@cordillera/rpc'
import { expect, it, onTestFinished, vi } from 'vitest'
import { BoundaryPins } from './boundary-pins.js'
import type { RangeBeat } from './heartbeat-call.js'
import { PlacementDriver } from './placement-driver.js'

const RANGES = 4_000
const unexpected = (): never => {
  throw new Error('nothing is to be done')
}

function beat(at: number, bytes = 0): RangeBeat {
  const nameOf = (i: number): string => `${i}`.padStart(5, '0')
  const descriptor: Descriptor = {
    rangeId: at + 1,
    start: at === 0 ? '' : nameOf(at),
    end: at === RANGES - 1 ? null : nameOf(at + 1),
    epoch: { version: 1, confVersion: 1 },
    replicas: [{ replicaId: at + 1, nodeId: 1, type: 'voter' }],
  }
  const load = { isLoadKnown: true, readsPerSec: 0, writesPerSec: 0, loadMaxPerSec: 0 }
  return { descriptor, term: 1, bytes, ...load, unchangedMs: 0, behind: [] }
}

/** A driver of one node, which tells it of ranges second by second. */
function startDriver(): {
  readonly rows: TableRow[]
  readonly counts: { pictures: number; surveys: number }
  readonly store: { isHealthy: boolean }
  /** Returns how often the driver has looked in these seconds. */
  looksIn(seconds: number, news?: readonly RangeBeat[]): Promise<number>
} {
  const clock = new ManualClock()
  const rows: TableRow[] = []
  const counts = { pictures: 0, surveys: 0 }
  const store = { isHealthy: true }
  // Only the first range is not in `founded`, so each picture looks up exactly one pin.
  const has = vi.spyOn(BoundaryPins.prototype, 'has').mockImplementation(() => ++counts.pictures > 0)
  onTestFinished(() => has.mockRestore())
  const driver = new PlacementDriver({
    table: {
      list: async (prefix: Key) => rows.filter(({ key }) => key.startsWith(prefix)),
      get: async () => undefined,
    } as Partial<SystemTable> as SystemTable,
    ids: { allocate: unexpected },
    clock,
    logger: silentLogger,
    calls: new Calls(1, { isUp: () => false, ask: () => expect.unreachable() }),
    members: { registered: () => [{ nodeId: 1, peerAddress: '', httpAddress: '', locality: '' }], nodeIds: () => [1] },
    stores: { isHealthy: () => store.isHealthy },
    router: { descriptors: () => [] },
    operations: { finder: { survey: async () => counts.surveys++ } } as unknown as RangeOperations,
    founded: Array.from({ length: RANGES - 1 }, (_, at) => beat(at + 1).descriptor),
  })
  let sequence = 0
  const looksIn = async (seconds: number, news: readonly RangeBeat[] = []): Promise<number> => {
    const before = counts.pictures
    for (let second = 0; second < seconds; second++) {
      driver.onHeartbeat(1, { sequence: ++sequence, isFull: sequence === 1, ranges: news, loadDrift: 1 })
      driver.onRound()
      await clock.run(sleep(clock, 1_000))
    }
    return counts.pictures - before
  }
  driver.onLeading()
  return { rows, counts, store, looksIn }
}

it('rests by the number of ranges, and longer while there is nothing new', async () => {
  const { rows, store, looksIn } = startDriver()
  await looksIn(
    3,
    Array.from({ length: RANGES }, (_, at) => beat(at)),
  )
  // Every two seconds, until all nodes may lead; then every 64.
  expect(await looksIn(4)).toBe(2)
  await looksIn(68)
  expect(await looksIn(128)).toBe(2)
  expect(await looksIn(4, [beat(7, 1)])).toBeGreaterThan(0)
  await looksIn(3)
  let looks = 0
  for (let second = 1; second <= 20; second++) looks += await looksIn(1, [beat(7, second << 10)])
  expect(looks).toBe(10)
  await looksIn(64)
  store.isHealthy = false
  expect(await looksIn(2)).toBe(1)
  await looksIn(64)
  rows.push({ key: systemKey('membership', 1), version: 1, value: { nodeId: 1, membership: 'draining' } })
  expect(await looksIn(7)).toBe(1)
})

it('asks where ranges are that nobody leads, but for those of a cluster that is electing leaders', async () => {
  const { counts, looksIn } = startDriver()
  for (let at = 1; at <= 6; at++) await looksIn(4, [beat(at)])
  expect(counts.surveys).toBe(0)
  await looksIn(5)
  expect(counts.surveys).toBe(1)
  // By now it is no start: news of other ranges puts nothing off.
  for (let at = 7; at <= 11; at++) await looksIn(4, [beat(at)])
  expect(counts.surveys).toBeGreaterThanOrEqual(4)
})
