import { CLIENT_IDS_FROM, type Key, SILENT_EMPTY_REPORTER_MS, silentLogger, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { SafePoint, type VersionedValue } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import { decodeOracleRecord, encodeOracleRecord } from './oracle-record.js'
import { refreshSafePoint } from './refresh-safe-point.js'
import { SILENT_MS, UNHEARD_MS } from './safe-point-calculator.js'
import { CLIENT_TIMESTAMPS_MAX, ORACLE_KEY, type SystemRange, TimestampOracle } from './timestamp-oracle.js'
import type { TimestampWaiter } from './timestamp-source.js'

class FakeRange {
  readonly clock = new ManualClock()
  stored: VersionedValue | undefined
  /** Pending proposals, which the test applies or drops. */
  readonly proposals: { readonly version: Version; end(isApplied: boolean): void }[] = []
  proposed = 0
  /** Whether proposals apply at once. */
  isPrompt = true
  isTransferring = false
  isDiskFull = false
  nodes = [1]

  oracle(span = 100, returnMs = 0, startsSmall = false): TimestampOracle {
    const onFatal = (error: unknown) => expect.unreachable(String(error))
    return new TimestampOracle({
      clock: this.clock,
      logger: silentLogger,
      onFatal,
      knownNodes: () => this.nodes,
      span,
      returnMs,
      startsSmall,
    })
  }

  leadership(term: number): SystemRange {
    const range = this
    return {
      term,
      get isTransferring() {
        return range.isTransferring
      },
      get isDiskFull() {
        return range.isDiskFull
      },
      get: (key: Key) => (key === ORACLE_KEY ? this.stored : undefined),
      propose: (version, key, value, onEnd) => {
        expect(key).toBe(ORACLE_KEY)
        this.proposed++
        const end = (isApplied: boolean): void => {
          if (isApplied) {
            expect(version).toBeGreaterThan(this.stored?.version ?? 0)
            this.stored = { version, value }
          }
          onEnd(isApplied)
        }
        if (this.isPrompt) end(true)
        else this.proposals.push({ version, end })
      },
    }
  }

  get record() {
    return decodeOracleRecord(this.stored!.value)
  }

  async pass(ms: number): Promise<void> {
    let isOver = false
    this.clock.after(ms, () => {
      isOver = true
    })
    while (!isOver) await this.clock.next()
  }
}

const requestFor = (count: number, nodeId = 1, oldestSnapshot = 0, hasSnapshots = true) => {
  return { nodeId, count, oldestSnapshot, hasSnapshots }
}

describe('the oracle', () => {
  it('issues each timestamp once, and returns the next one for a count of 0', () => {
    const range = new FakeRange()
    const oracle = range.oracle()
    expect(oracle.issue(requestFor(1))).toBeUndefined()
    oracle.onLeading(range.leadership(1))
    const first = oracle.issue(requestFor(3))!.first
    expect(oracle.issue(requestFor(0))!.first).toBe(first + 3)
    expect(oracle.issue(requestFor(1))!.first).toBe(first + 3)
    expect(first).toBeGreaterThan(range.stored!.version)
  })

  it('still counts a version as skipped after more restarts than its record can list', async () => {
    const range = new FakeRange()
    const issued: Version[] = []
    for (let term = 1; term <= 40; term++) {
      const oracle = range.oracle()
      oracle.onLeading(range.leadership(term))
      issued.push(oracle.issue(requestFor(1))!.first)
      oracle.close()
      await range.pass(100)
    }
    const { skipped } = range.record
    const isSkipped = (version: Version) => skipped.some(({ after, before }) => after < version && version < before)
    expect(skipped).toHaveLength(32)
    expect(issued.slice(0, -1).filter((version) => !isSkipped(version + 50_000))).toEqual([])
    expect(issued.slice(-32).filter(isSkipped)).toEqual([])
  })

  it('issues nothing until its bound is applied in its own term', () => {
    const range = new FakeRange()
    range.isPrompt = false
    const oracle = range.oracle()
    oracle.onLeading(range.leadership(1))
    expect(oracle.issue(requestFor(1))).toBeUndefined()
    range.proposals[0]!.end(true)
    expect(oracle.issue(requestFor(1))).toBeDefined()
  })

  it('reaches further if every bound expires before the next request', async () => {
    const range = new FakeRange()
    const oracle = range.oracle(1_000)
    oracle.onLeading(range.leadership(1))
    range.isPrompt = false
    const answers = []
    for (let i = 0; i < 6; i++) {
      await range.pass(5)
      answers.push(oracle.issue(requestFor(1)))
      range.proposals.shift()?.end(true)
    }
    expect(answers[0]).toBeUndefined()
    expect(answers.some(Boolean)).toBe(true)
  })

  it('never stores a bound below a timestamp that it issued during the write', async () => {
    const range = new FakeRange()
    range.isPrompt = false
    const oracle = range.oracle()
    oracle.onLeading(range.leadership(1))
    // Two slow writes make the third bound reach far. A client then causes a fourth one.
    await range.pass(100)
    range.proposals.shift()!.end(true)
    oracle.issue(requestFor(1))
    await range.pass(100)
    range.proposals.shift()!.end(true)
    oracle.issue(requestFor(1))
    range.proposals.shift()!.end(true)
    oracle.issue(requestFor(1, CLIENT_IDS_FROM))
    const { first } = oracle.issue(requestFor(1_000))!
    range.proposals.shift()!.end(true)
    expect(range.record.bound).toBeGreaterThanOrEqual(first + 999)
  })

  it('issues nothing above its bound, and raises the bound early', () => {
    const range = new FakeRange()
    const oracle = range.oracle(100)
    oracle.onLeading(range.leadership(1))
    range.isPrompt = false
    let last = 0
    for (;;) {
      const issued = oracle.issue(requestFor(7))
      if (issued === undefined) break
      last = issued.first + 6
      expect(last).toBeLessThanOrEqual(range.record.bound)
    }
    expect(last).toBeGreaterThan(range.record.bound - 8)
    expect(range.proposals).toHaveLength(1)
    range.proposals[0]!.end(true)
    expect(oracle.issue(requestFor(7))!.first).toBeGreaterThan(last)
  })

  it('starts above the bound of an earlier oracle that is still running', () => {
    const range = new FakeRange()
    const [former, latter] = [range.oracle(), range.oracle()]
    former.onLeading(range.leadership(1))
    const early = new Set<number>()
    for (let i = 0; i < 30; i++) early.add(former.issue(requestFor(1))!.first)
    latter.onLeading(range.leadership(2))
    range.isPrompt = false
    for (let i = 0; i < 30; i++) {
      const late = latter.issue(requestFor(1))!.first
      const stale = former.issue(requestFor(1))
      if (stale !== undefined) early.add(stale.first)
      expect(late).toBeGreaterThan(Math.max(...early))
    }
  })

  it('retries a refused bound for as long as it leads', async () => {
    const range = new FakeRange()
    range.isPrompt = false
    const oracle = range.oracle()
    oracle.onLeading(range.leadership(1))
    range.proposals[0]!.end(false)
    expect(oracle.issue(requestFor(1))).toBeUndefined()
    await range.pass(200)
    expect(range.proposals).toHaveLength(2)
    expect(range.proposals[1]!.version).toBeGreaterThan(range.proposals[0]!.version)
    oracle.onLeadingEnded()
    range.proposals[1]!.end(true)
    expect(oracle.issue(requestFor(1))).toBeUndefined()
    await range.pass(5_000)
    expect(range.proposals).toHaveLength(2)
  })

  it('ignores the result of a proposal from an earlier term', () => {
    const range = new FakeRange()
    range.isPrompt = false
    const oracle = range.oracle()
    oracle.onLeading(range.leadership(1))
    const [stale] = range.proposals.splice(0)
    oracle.onLeading(range.leadership(2))
    stale!.end(true)
    expect(oracle.issue(requestFor(1))).toBeUndefined()
  })

  it('rejects a record that is corrupt or not within its own bound', () => {
    const range = new FakeRange()
    const record = { bound: 50, safePoint: SafePoint.of(3), clientsAt: 7, holders: [], skipped: [] }
    const bytes = encodeOracleRecord(record)
    expect(decodeOracleRecord(bytes)).toEqual(record)
    for (let at = 0; at < bytes.length; at++) {
      const altered = Uint8Array.from(bytes)
      altered[at]! ^= 4
      range.stored = { version: 7, value: altered }
      expect(() => range.oracle().onLeading(range.leadership(1))).toThrow(expect.objectContaining({ code: 'CORRUPT' }))
    }
    range.stored = { version: 51, value: bytes }
    expect(() => range.oracle().onLeading(range.leadership(1))).toThrow('within its own bound')
  })
})

describe('timestamps', () => {
  class ClockedRange extends FakeRange {
    wallMs = 1_800_000_000_000

    constructor() {
      super()
      this.clock.wallMs = () => this.wallMs + this.clock.now()
    }
  }

  const timed = (): { range: ClockedRange; oracle: TimestampOracle; read: () => number } => {
    const range = new ClockedRange()
    const oracle = range.oracle(3_000_000)
    oracle.onLeading(range.leadership(1))
    return { range, oracle, read: () => oracle.issue(requestFor(1))!.first / 1_000 - range.clock.wallMs() }
  }

  it('are wall-clock microseconds, even after idle hours', async () => {
    const { range, read } = timed()
    expect(read()).toBeCloseTo(0, 0)
    await range.pass(7_200_000)
    expect(read()).toBeCloseTo(0, 0)
  })

  it('follow a clock that jumps forward, and rise at half speed after it jumps back', async () => {
    const { range, read } = timed()
    range.wallMs += 60_000
    expect(read()).toBeCloseTo(0, 0)
    range.wallMs -= 60_000
    expect(read()).toBeCloseTo(60_000, 0)
    await range.pass(60_000)
    expect(read()).toBeCloseTo(30_000, 0)
    await range.pass(60_000)
    expect(read()).toBeCloseTo(0, 0)
    await range.pass(60_000)
    expect(read()).toBeCloseTo(0, 0)
  })

  it('do not follow a clock that jumps back while they are idle, so its correction is no leap', async () => {
    const { range, read } = timed()
    await range.pass(600_000)
    range.wallMs -= 60_000
    const version = read() + range.clock.wallMs()
    range.wallMs += 60_000
    expect(read() + range.clock.wallMs() - version).toBeCloseTo(0, 0)
  })

  /** Replaces a crashed oracle, and lets time pass until the new one issues timestamps. */
  async function succeed(range: ClockedRange, crashed: TimestampOracle) {
    crashed.close()
    const oracle = range.oracle(3_000_000)
    const sinceMs = range.clock.now()
    oracle.onLeading(range.leadership(2))
    while (oracle.issue(requestFor(0)) === undefined) await range.pass(10)
    return { oracle, waitedMs: range.clock.now() - sinceMs }
  }

  it.each([0, -500, -3_600_000])('gain no time from crashes, with the clock off by %i ms', async (offMs) => {
    let { range, oracle } = timed()
    let last = oracle.issue(requestFor(1))!.first
    const aheadMs = () => last / 1_000 - range.clock.now()
    const before = aheadMs()
    range.wallMs += offMs
    for (let crash = 0; crash < 10; crash++) {
      await range.pass(300 * crash)
      const next = await succeed(range, oracle)
      oracle = next.oracle
      const { first } = oracle.issue(requestFor(1))!
      expect(first).toBeGreaterThan(last)
      last = first
      expect(aheadMs() - before).toBeLessThan(1)
      expect(next.waitedMs).toBeLessThanOrEqual(3_010)
    }
  })

  it.each([
    ['hours on a full disk', true, 0, 30_000],
    ['stalls of 10 s', false, 10_000, 25_000],
    ['stalls of 50 s', false, 50_000, 120_000],
  ])('gain no time from a crash after %s', async (_, isDiskFull, stallMs, waitMs) => {
    const { range, oracle } = timed()
    range.isDiskFull = isDiskFull
    range.isPrompt = isDiskFull
    for (let i = 0; i < 4; i++) {
      await range.pass(isDiskFull ? 3_600_000 : 0)
      range.proposals.shift()?.end(true)
      oracle.issue(requestFor(1))
      await range.pass(stallMs)
    }
    range.proposals.shift()?.end(true)
    // The crash comes just after a new bound is stored.
    range.isPrompt = true
    range.wallMs += waitMs
    oracle.issue(requestFor(1))
    const next = await succeed(range, oracle)
    expect(next.waitedMs).toSatisfy((ms: number) => ms > 0.9 * waitMs && ms <= waitMs + 10)
    expect(next.oracle.aheadMs()).toBeLessThan(1)
  })

  it('are issued once the wall clock has passed the bound, even if the timer is late', () => {
    const { range, oracle } = timed()
    oracle.close()
    const successor = range.oracle()
    successor.onLeading(range.leadership(2))
    expect(successor.currentPause()?.bound).toBe(range.record.bound)
    range.wallMs += 3_001
    expect(successor.currentPause()).toBeUndefined()
    expect(successor.issue(requestFor(1))).toBeDefined()
  })

  it('gain no time if an oracle is replaced while it waits', async () => {
    const { range, oracle } = timed()
    oracle.close()
    const waiting = range.oracle(3_000_000)
    waiting.onLeading(range.leadership(2))
    await range.pass(1_000)
    expect([waiting.peek(), waiting.issueForWrites(1)]).toEqual([undefined, 0])
    const next = await succeed(range, waiting)
    expect(next.waitedMs).toBeCloseTo(2_000, -2)
    expect(next.oracle.peek()! / 1_000 - range.clock.wallMs()).toBeLessThan(1)
    expect(waiting.peek()).toBeUndefined()
  })

  it('are reserved only briefly by a young process', async () => {
    const range = new ClockedRange()
    const oracle = range.oracle(1_000_000, 0, true)
    oracle.onLeading(range.leadership(1))
    const reservedMs = () => (range.record.bound - range.stored!.version) / 1_000
    expect(reservedMs()).toBe(250)
    await range.pass(10_000)
    oracle.issue(requestFor(1))
    expect(reservedMs()).toBe(1_000)
  })

  it('are issued at once to a caller that pauses for longer than a span', async () => {
    const range = new ClockedRange()
    const oracle = range.oracle(1_000_000)
    oracle.onLeading(range.leadership(1))
    for (let i = 0; i < 3; i++) {
      range.isPrompt = false
      expect(oracle.issue(requestFor(1))).toBeDefined()
      range.isPrompt = true
      range.proposals.shift()?.end(true)
      await range.pass(2_200)
    }
  })

  it('are reserved no further than usual after one long pause', async () => {
    const { range, oracle } = timed()
    range.isPrompt = false
    await range.pass(2_000)
    oracle.issue(requestFor(1))
    await range.pass(60_000)
    range.isPrompt = true
    range.proposals.shift()!.end(true)
    expect(oracle.issue(requestFor(1))).toBeDefined()
    expect(range.record.bound / 1_000 - range.clock.wallMs()).toBeLessThan(3_001)
  })

  it('need no wait after a release, even if the clock is set back', async () => {
    const { range, oracle } = timed()
    oracle.release()
    range.wallMs -= 2_000
    expect((await succeed(range, oracle)).waitedMs).toBe(0)
  })

  it.each(['release', 'resign'] as const)('do not jump after %s()', async (stop) => {
    const { range, oracle } = timed()
    const last = oracle.issue(requestFor(1))!.first
    await oracle[stop]()
    const next = range.oracle(3_000_000)
    next.onLeading(range.leadership(2))
    const { first } = next.issue(requestFor(1))!
    expect(first).toBeGreaterThan(last)
    expect(first).toBeLessThan(last + 10)
  })

  it('stay within a released bound, even if an earlier write ends later', async () => {
    const { range, oracle } = timed()
    range.isPrompt = false
    await range.pass(2_000)
    oracle.issue(requestFor(1))
    oracle.release()
    const [raise, release] = range.proposals.splice(0)
    expect(oracle.issue(requestFor(1))).toBeUndefined()
    raise!.end(true)
    expect(oracle.issue(requestFor(1))).toBeUndefined()
    release!.end(true)
    expect(oracle.issue(requestFor(1))).toBeUndefined()
    // The transfer has failed, so the oracle goes on.
    range.proposals[0]!.end(true)
    expect(oracle.issue(requestFor(1))!.first).toBeGreaterThan(release!.version)
  })

  it('jump little if requests arrive before the target of a transfer has replied', async () => {
    const { range, oracle, read } = timed()
    oracle.release()
    range.isTransferring = true
    for (let i = 0; i < 20; i++) {
      await range.pass(20)
      expect(read()).toBeCloseTo(0, 0)
      expect(range.record.bound / 1_000 - range.clock.wallMs()).toBeLessThan(51)
    }
  })

  it('do not make the target of a transfer wait on a slow disk', async () => {
    const { range, oracle } = timed()
    const syncMs = 400
    const writeSlowly = async (): Promise<void> => {
      await range.pass(syncMs)
      range.proposals.shift()!.end(true)
    }
    range.isPrompt = false
    range.isTransferring = true
    oracle.release()
    // Two slow writes show that the disk is slow.
    for (let i = 0; i < 2; i++) {
      await writeSlowly()
      oracle.issue(requestFor(1))
    }
    await writeSlowly()
    oracle.close()
    // The target leads once its first entry is durable.
    await range.pass(syncMs)
    const successor = range.oracle()
    successor.onLeading(range.leadership(2))
    expect(successor.currentPause()).toBeUndefined()
  })

  it('are reserved no further than usual after a transfer has refused many writes', async () => {
    const { range, oracle } = timed()
    oracle.release()
    range.isPrompt = false
    for (let i = 0; i < 10; i++) {
      expect(oracle.issue(requestFor(1))).toBeUndefined()
      range.proposals.shift()!.end(false)
    }
    range.isPrompt = true
    await range.pass(100)
    expect(range.record.bound / 1_000 - range.clock.wallMs()).toBeLessThan(3_001)
  })

  it('never leave the oracle before their time, and serve a million a second', async () => {
    const { range, oracle } = timed()
    const earlyMs: number[] = []
    const waitsMs: number[] = []
    const onSent = (last: Version) => earlyMs.push(last / 1_000 - range.clock.wallMs())
    for (let ms = 0; ms < 10_000; ms += 10) {
      const issued = oracle.issue(requestFor(30_000))
      if (issued !== undefined) {
        const askedAtMs = range.clock.now()
        oracle.whenDue(() => {
          onSent(issued.first + 29_999)
          waitsMs.push(range.clock.now() - askedAtMs)
        })
      }
      await range.pass(10)
    }
    expect(waitsMs.length * 30_000).toBeGreaterThan(9_900_000)
    expect(Math.max(...earlyMs)).toBeLessThanOrEqual(10)
    expect(Math.max(...waitsMs)).toBeLessThan(540)
  })

  it('are not piggybacked before their time', async () => {
    const { range, oracle, read } = timed()
    read()
    expect([oracle.issueForWrites(6_000) > 0, oracle.issueForWrites(6_000)]).toEqual([true, 0])
    await range.pass(3)
    expect(oracle.issueForWrites(6_000)).toBeGreaterThan(0)
  })

  it('ignore a clock in the far future', () => {
    const { range, oracle, read } = timed()
    read()
    range.wallMs = 9_000_000_000_000
    expect(oracle.issue(requestFor(1))!.first).toBeLessThan(2 ** 52)
  })

  it('cannot be pushed ahead by greedy clients', async () => {
    const { range, oracle, read } = timed()
    const client = CLIENT_IDS_FROM + 7
    oracle.issue(requestFor(1, client))
    for (let ms = 0; ms < 10_000; ms += 100) {
      let given = 0
      while (given < 100 && oracle.issue(requestFor(CLIENT_TIMESTAMPS_MAX, client)) !== undefined) given++
      expect(given).toBeLessThan(10)
      expect(read()).toBeLessThan(10)
      await range.pass(100)
    }
    await range.pass(1_000)
    expect(oracle.issue(requestFor(CLIENT_TIMESTAMPS_MAX, client))).toBeDefined()
    expect(oracle.issue(requestFor(600_000))).toBeDefined()
  })

  it('are issued even if writing a bound takes longer than its span', async () => {
    const { range, oracle } = timed()
    range.isPrompt = false
    await range.pass(10_000)
    for (let i = 0; i < 3; i++) {
      expect(oracle.issue(requestFor(1))).toBeUndefined()
      await range.pass(10_000)
      range.proposals.splice(0)[0]!.end(true)
    }
    expect(oracle.issue(requestFor(1))).toBeDefined()
  })
})

describe('the safe point', () => {
  it('stays low only in held spans, also after an election, and lets an idle oracle rest', async () => {
    const range = new FakeRange()
    range.nodes = [1]
    const oracle = range.oracle(1000)
    const span = { start: 'a', end: 'b' }
    const holds = SafePoint.UNHELD.holding(40, [span])
    const report = (oldest: Version) => oracle.issue({ holds, ...requestFor(0, 1, oldest) })!
    oracle.onLeading(range.leadership(1))
    oracle.issue({ holds, ...requestFor(500, 1, 90) })
    await range.pass(1_000)
    oracle.onLeading(range.leadership(2))
    expect(report(95).safePoint).toEqual(SafePoint.of(90).holding(40, [span]))
    const idle = async (): Promise<Version> => {
      for (let i = 0; i < 5; i++) {
        report(report(0).first)
        await range.pass(1_000)
      }
      return range.stored!.version
    }
    expect(await idle()).toBe(await idle())
    expect(range.record.safePoint.lowest).toBe(40)
    oracle.issue(requestFor(0, CLIENT_IDS_FROM, 95))
    expect(oracle.issue(requestFor(0, CLIENT_IDS_FROM, 95))!.safePoint).toEqual(SafePoint.of(40))
  })

  it('is the oldest reported snapshot, is durable before it is announced, and never goes back', async () => {
    const range = new FakeRange()
    range.nodes = [1, 2]
    const oracle = range.oracle(1000)
    oracle.onLeading(range.leadership(1))
    oracle.issue(requestFor(500, 1, 90))
    await range.pass(3_000)
    expect(oracle.issue(requestFor(0, 1, 90))!.safePoint.highest).toBe(0)
    range.isPrompt = false
    oracle.issue(requestFor(0, 2, 40))
    await range.pass(1_500)
    expect(oracle.issue(requestFor(0, 1, 90))!.safePoint.highest).toBe(0)
    range.isPrompt = true
    range.proposals[0]!.end(true)
    expect(oracle.issue(requestFor(0, 1, 90))!.safePoint.highest).toBe(40)
    oracle.issue(requestFor(0, 2, 30))
    await range.pass(3_000)
    expect(oracle.issue(requestFor(0, 2, 80))!.safePoint.highest).toBe(40)
    await range.pass(3_000)
    expect(oracle.issue(requestFor(0, 1, 90))!.safePoint.highest).toBe(80)
    expect(range.record.safePoint.highest).toBe(80)
  })

  it('waits a limited time for every node after an election, and drops silent nodes', async () => {
    const range = new FakeRange()
    range.nodes = [1, 2]
    const oracle = range.oracle(1000)
    oracle.onLeading(range.leadership(1))
    oracle.issue(requestFor(500, 1, 70))
    for (let ms = 0; ms < SILENT_MS; ms += 2_000) {
      oracle.issue(requestFor(1, 1, 70))
      await range.pass(2_000)
    }
    oracle.issue(requestFor(1, 1, 70))
    await range.pass(2_000)
    expect(oracle.issue(requestFor(1, 1, 70))!.safePoint.highest).toBe(70)
    oracle.issue(requestFor(1, 2, 75))
    for (let ms = 0; ms < SILENT_MS; ms += 2_000) {
      oracle.issue(requestFor(1, 1, 90))
      await range.pass(2_000)
    }
    oracle.issue(requestFor(1, 1, 90))
    await range.pass(2_000)
    expect(oracle.issue(requestFor(1, 1, 90))!.safePoint.highest).toBe(90)
  })

  it('waits only briefly for a silent node without snapshots, even after an election', async () => {
    const range = new FakeRange()
    range.nodes = [1, 2, 3]
    let oracle = range.oracle(1000)
    oracle.onLeading(range.leadership(1))
    oracle.issue(requestFor(500, 1, 70, false))
    oracle.issue(requestFor(0, 2, 40, false))
    oracle.issue(requestFor(0, 3, 60, true))
    await range.pass(1_000)
    expect(range.record).toMatchObject({ safePoint: SafePoint.of(40), holders: [3] })
    await range.pass(SILENT_EMPTY_REPORTER_MS)
    oracle.issue(requestFor(1, 1, 90, false))
    await range.pass(1_000)
    expect(range.record.safePoint.highest).toBe(60)

    oracle.onLeadingEnded()
    oracle = range.oracle(1000)
    oracle.onLeading(range.leadership(2))
    const newest = oracle.issue(requestFor(1, 1, 90, false))!.first
    for (let ms = 0; ms < SILENT_MS - 2_000; ms += 1_000) {
      oracle.issue(requestFor(1, 1, newest, false))
      await range.pass(1_000)
    }
    expect(range.record).toMatchObject({ safePoint: SafePoint.of(60), holders: [3] })
    await range.pass(3_000)
    oracle.issue(requestFor(1, 1, newest, false))
    await range.pass(1_000)
    expect(range.record).toMatchObject({ safePoint: SafePoint.of(newest), holders: [] })

    range.nodes = [1, 2]
    oracle.onLeading(range.leadership(3))
    const last = oracle.issue(requestFor(1, 1, newest, false))!.first
    for (let ms = 0; ms < UNHEARD_MS - 1_000; ms += 1_000) {
      oracle.issue(requestFor(1, 1, last, false))
      await range.pass(1_000)
    }
    expect(range.record.safePoint.highest).toBe(newest)
    oracle.issue(requestFor(1, 1, last, false))
    await range.pass(2_000)
    expect(range.record.safePoint.highest).toBe(last)
  })

  it('waits for returning cursors after an election', async () => {
    const range = new FakeRange()
    const oracle = range.oracle(1000, 5_000)
    oracle.onLeading(range.leadership(1))
    oracle.issue(requestFor(500, 1, 70))
    await range.pass(4_000)
    expect(oracle.issue(requestFor(1, 1, 70))!.safePoint.highest).toBe(0)
    await range.pass(2_000)
    expect(oracle.issue(requestFor(1, 1, 70))!.safePoint.highest).toBe(70)
  })

  it('is held by a client across elections, until the client times out', async () => {
    const range = new FakeRange()
    const client = CLIENT_IDS_FROM + 7
    let oracle = range.oracle(1000)
    oracle.onLeading(range.leadership(1))
    const first = oracle.issue(requestFor(500))!.first
    const held = first + 100
    // The client gets no timestamp until the record mentions clients.
    range.isPrompt = false
    expect(oracle.issue(requestFor(1, client, held))).toBeUndefined()
    expect(oracle.issue(requestFor(1, client, held))).toBeUndefined()
    range.proposals.at(-1)!.end(true)
    expect(oracle.issue(requestFor(1, client, held))).toBeDefined()
    expect(range.record.clientsAt).toBeGreaterThan(0)
    range.isPrompt = true
    oracle.onLeadingEnded()
    oracle = range.oracle(1000)
    oracle.onLeading(range.leadership(2))
    let newest = oracle.issue(requestFor(1))!.first
    await range.pass(UNHEARD_MS - 2_000)
    expect(oracle.issue(requestFor(1, 1, newest))!.safePoint.highest).toBeLessThanOrEqual(held)
    oracle.issue(requestFor(0, client, held))
    const pass = async (ms: number): Promise<void> => {
      for (let at = 0; at < ms; at += 2_000) {
        newest = oracle.issue(requestFor(1, 1, newest))!.first
        await range.pass(2_000)
      }
    }
    await pass(SILENT_MS - 4_000)
    expect(range.record.safePoint.highest).toBe(held)
    await pass(8_000)
    expect(range.record.safePoint.highest).toBeGreaterThan(held)
    await pass(SILENT_MS)
    expect(range.record.clientsAt).toBe(0)
  })

  it('is held by an idle client across two quick elections, although the record is old', async () => {
    const range = new FakeRange()
    let oracle = range.oracle(1000)
    oracle.onLeading(range.leadership(1))
    const held = oracle.issue(requestFor(1))!.first
    for (let at = 0; at < 2 * SILENT_MS; at += 2_000) {
      oracle.issue(requestFor(0, CLIENT_IDS_FROM, held))
      await range.pass(2_000)
    }
    for (const term of [2, 3]) {
      oracle.onLeadingEnded()
      oracle = range.oracle(1000)
      oracle.onLeading(range.leadership(term))
    }
    oracle.issue(requestFor(1, 1, oracle.issue(requestFor(1))!.first))
    await range.pass(2_000)
    expect(range.record.safePoint.highest).toBeLessThanOrEqual(held)
  })

  it('is not held for ever by a client of an earlier run, however short the later runs are', async () => {
    const range = new FakeRange()
    let term = 0
    const run = async (nodeId: number): Promise<void> => {
      const oracle = range.oracle(1000)
      oracle.onLeading(range.leadership(++term))
      // A client's first request is refused.
      for (let i = 0; i < 2; i++) oracle.issue(requestFor(1, nodeId))
      await oracle.resign()
    }
    await run(CLIENT_IDS_FROM)
    await run(1)
    await range.pass(SILENT_MS / 2)
    await run(1)
    expect(range.record.clientsAt).toBeGreaterThan(0)
    await range.pass(SILENT_MS / 2 + 1_000)
    await run(1)
    expect(range.record.clientsAt).toBe(0)
  })

  it('cannot be pushed into the future by a client', async () => {
    const range = new FakeRange()
    range.nodes = []
    const oracle = range.oracle(1000)
    oracle.onLeading(range.leadership(1))
    const client = CLIENT_IDS_FROM + 7
    oracle.issue(requestFor(1, client, 2 ** 50))
    oracle.issue(requestFor(1, client, 2 ** 50))
    await range.pass(3_000)
    const { first, safePoint } = oracle.issue(requestFor(1, client, 2 ** 50))!
    expect(safePoint.highest).toBeGreaterThan(0)
    expect(safePoint.highest).toBeLessThanOrEqual(first)
  })

  it('is not written while the cluster is idle', async () => {
    const range = new FakeRange()
    const oracle = range.oracle(1000)
    oracle.onLeading(range.leadership(1))
    let known = oracle.issue(requestFor(5))!.first + 5
    const idle = async (): Promise<number> => {
      const before = range.proposed
      for (let i = 0; i < 30; i++) {
        known = oracle.issue(requestFor(0, 1, known))!.first
        await range.pass(2_000)
      }
      return range.proposed - before
    }
    await idle()
    expect(range.record.safePoint.highest).toBeGreaterThan(5)
    expect(await idle()).toBe(0)
  })
})

describe('refreshing the safe point', () => {
  /**
   * Ten timestamps are issued. `refresh` returns the safe points of the replies, as they arrive.
   */
  function setUp() {
    const range = new FakeRange()
    const oracle = range.oracle()
    oracle.onLeading(range.leadership(1))
    const { first } = oracle.issue(requestFor(10))!
    const refresh = (oldestSnapshot: number): Version[] => {
      const safePoints: Version[] = []
      const answer = (waiter: TimestampWaiter): void => {
        const claim = waiter.claim()!
        const reply = oracle.issue(requestFor(claim.count, 1, oldestSnapshot))!
        safePoints.push(reply.safePoint.highest)
        claim.grant(reply.first)
      }
      refreshSafePoint(oracle, { request: answer, recountSnapshots: () => {} })
      return safePoints
    }
    return { range, oracle, first, refresh }
  }

  it('leaves closed snapshots out of its report', () => {
    const calls: string[] = []
    refreshSafePoint(setUp().oracle, {
      request: () => calls.push('request'),
      recountSnapshots: () => calls.push('recount'),
    })
    expect(calls).toEqual(['recount', 'request'])
  })

  it('fetches it as soon as it is durable', () => {
    const { range, first, refresh } = setUp()
    range.isPrompt = false
    const safePoints = refresh(first + 10)
    expect(safePoints).toEqual([0])
    range.proposals[0]!.end(true)
    expect(safePoints).toEqual([0, first + 10])
  })

  it('stops at the snapshot of a client', () => {
    const { oracle, first, refresh } = setUp()
    const report = requestFor(0, CLIENT_IDS_FROM, first + 3)
    expect(oracle.issue(report) ?? oracle.issue(report)).toBeDefined()
    expect(refresh(first + 10).at(-1)).toBe(first + 3)
  })

  it('writes nothing on an idle node, so that one flush does not cause the next', () => {
    const { range, first, refresh } = setUp()
    refresh(first + 10)
    const { proposed } = range
    refresh(first + 11)
    expect(range.proposed).toBe(proposed)
  })
})

describe('on a full disk', () => {
  it('serves a day of requests with few writes, and gives the reserved time back with room', async () => {
    const range = new FakeRange()
    const oracle = range.oracle(3_000_000)
    oracle.onLeading(range.leadership(1))
    range.isDiskFull = true
    const aheadMs = () => range.record.bound / 1_000 - range.clock.wallMs()
    for (let elapsedMs = 0; elapsedMs < 24 * 3_600_000; elapsedMs += 20_000) {
      expect(oracle.issue(requestFor(1, 1, Number.MAX_SAFE_INTEGER, false))).toBeDefined()
      expect(aheadMs()).toBeLessThanOrEqual(1 + Math.max(3_000, Math.min(elapsedMs / 10, 30_000)))
      for (const untilMs = range.clock.now() + 20_000; range.clock.now() < untilMs;) range.clock.step()
    }
    expect(range.proposed).toBeLessThan(4_400)
    oracle.issue(requestFor(1))
    expect(aheadMs()).toBeGreaterThan(3_001)
    range.isDiskFull = false
    oracle.issue(requestFor(1))
    expect(aheadMs()).toBeLessThanOrEqual(3_001)
  })
})
