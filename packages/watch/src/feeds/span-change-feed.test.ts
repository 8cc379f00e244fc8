import { CordilleraError, MemoryBudget, NO_BYTES, sleep, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { Change } from '@cordillera/ranges'
import { beforeEach, expect, it } from 'vitest'
import type { ChangePage } from '../messages/change-page.js'
import { type AnswerPart, CALLER_EXPIRY_MS, LONG_POLL_MS, type QueryAnswer } from '../messages/watch-rpcs.js'
import type { PollRound } from '../polling/change-poller.js'
import { RequestBatcher } from '../polling/request-batcher.js'
import { ChangeBufferBudget } from './recent-change-buffer.js'
import { type FeedContext, SpanChangeFeed } from './span-change-feed.js'

const SPAN = { start: 'a', end: 'z' }

/** An oracle, and the leader of one range that holds the whole span. It answers in a millisecond. */
class FakeRange {
  readonly clock = new ManualClock()
  readonly memory = new ChangeBufferBudget(new MemoryBudget(new ManualClock(), 8 << 20).pool('watch').open(0), 1 << 20)
  readonly timestamps = { isSilent: false }
  readonly feed: SpanChangeFeed
  now: Version = 100
  recordedSince: Version = 0
  oldestIntent = Number.POSITIVE_INFINITY
  failure: Error | undefined
  queries = 0
  answerMs = 1
  readonly #changes: Change[] = []

  constructor() {
    const { clock, memory, timestamps } = this
    const open = (_at: Version, _deadlineMs: number, done: (error: undefined, at: Version) => void) =>
      clock.after(1, () => done(undefined, ++this.now))
    const poll = async ({ frontier, target }: PollRound) => {
      this.queries++
      await sleep(clock, this.answerMs)
      if (this.failure !== undefined) throw this.failure
      frontier.add(1, this.answer(frontier.reached(target), target), clock.now())
    }
    const limits = { callsMax: 1, requestsPerCallMax: 1 }
    const slowRounds = new RequestBatcher(clock, limits, (rounds: (() => unknown)[]) =>
      Promise.all(rounds.map((f) => f())),
    )
    const services = { poller: { poll }, snapshots: { open, close() {} }, router: { descriptorAt() {} } }
    const context = { clock, memory, timestamps, slowRounds, ...services }
    this.feed = new SpanChangeFeed(context as unknown as FeedContext, { spans: [SPAN], values: true })
  }

  answer(since: Version, target: Version): QueryAnswer {
    const through = since < this.recordedSince ? since : Math.min(target, this.oldestIntent)
    const status: AnswerPart['status'] =
      since < this.recordedSince ? 'unrecorded' : through < target ? 'locked' : 'complete'
    const changes = this.#changes.filter(({ version }) => version > since && version <= through)
    return { parts: [{ ...SPAN, since, through, status, rangeId: 7, replicas: 3, isLeader: true }], changes }
  }

  write(key: string, { hasNotification = true } = {}): Version {
    this.#changes.push({ type: 'put', key, version: ++this.now, value: NO_BYTES })
    if (hasNotification) this.feed.advanceTo(this.now)
    return this.now
  }

  pass(ms: number): Promise<void> {
    return this.clock.run(sleep(this.clock, ms))
  }

  /** A feed may retry forever, so a wait needs a limit. */
  within(ms: number, page: Promise<ChangePage>): Promise<ChangePage | undefined> {
    return this.clock.run(Promise.race([page, sleep(this.clock, ms).then(() => undefined)]))
  }
}

let range: FakeRange
let feed: SpanChangeFeed
let start: Version
beforeEach(async () => {
  range = new FakeRange()
  feed = range.feed
  await range.pass(10)
  start = range.now
  range.queries = 0
})

const keysOf = (page: ChangePage | undefined) => page?.items.flatMap(({ events }) => events.map(({ key }) => key))
const read = (since: Version | null) => range.within(100, feed.read(since))

it('asks once for all readers, and not at all while nothing changes', async () => {
  const pages = [feed.read(start), feed.read(start)]
  expect([await range.within(1_000, pages[0]!), range.queries]).toEqual([undefined, 0])
  const first = range.write('b')
  const through = range.write('c')
  expect(await range.within(10, pages[0]!)).toMatchObject({
    through,
    items: [{ version: first }, { version: through }],
  })
  expect([keysOf(await pages[1]), keysOf(await read(first)), range.queries]).toEqual([['b', 'c'], ['c'], 1])
})

it('wakes only urgent readers for an empty page, and the others once a second', async () => {
  const idle = feed.read(start)
  feed.advanceTo(++range.now)
  await range.pass(10)
  const urgent = feed.read(range.now, true)
  feed.advanceTo(++range.now)
  const empty = { items: [], through: range.now }
  expect([await range.within(10, urgent), await range.within(10, idle)]).toEqual([empty, undefined])
  feed.onSecond()
  expect(await idle).toEqual(empty)
})

it('does not miss a notification that comes during a round', async () => {
  const first = range.write('b')
  await range.pass(0)
  range.write('c')
  expect([keysOf(await read(start)), keysOf(await read(first))]).toEqual([['b'], ['c']])
})

it('finds a change that came too early for a notification', async () => {
  range = new FakeRange()
  feed = range.feed
  await range.pass(1.5)
  const version = range.write('b', { hasNotification: false })
  expect(keysOf(await read(version - 1))).toEqual(['b'])
})

it('needs no query if the answer comes with the notification', async () => {
  const since = feed.standingQuery().spans[0]!.since
  feed.onStandingAnswer(1, range.answer(since, range.write('b')))
  expect([keysOf(await read(start)), range.queries]).toEqual([['b'], 0])
})

it('waits for an intent with backoff, and tells its readers why after a second', async () => {
  range.oldestIntent = start
  const page = feed.read(start)
  for (let i = 0; i < 100; i++) {
    if (i === 99) feed.onSecond()
    range.write('b')
    await range.pass(10)
  }
  expect([await range.within(1, page), range.queries < 20]).toEqual([undefined, true])
  feed.onSecond()
  expect(await page).toEqual({ items: [], through: 0, heldBy: { rangeId: 7, reason: 'transaction' } })
  range.oldestIntent = Number.POSITIVE_INFINITY
  expect([keysOf(await range.within(300, feed.read(start)))?.length, feed.heldBy]).toEqual([100, undefined])
})

it('blames the oracle while it is silent, although no change is overdue', () => {
  range.timestamps.isSilent = true
  expect(feed.heldBy).toEqual({ rangeId: 1, reason: 'unavailable' })
})

it('serves a slow reader from the history, and keeps that page for the next one', async () => {
  const first = range.write('b')
  range.write('c')
  await range.pass(10)
  for (const recent of range.memory.users) recent.trim(0)
  expect([keysOf(await read(start)), range.queries]).toEqual([['b', 'c'], 2])
  expect([keysOf(await read(first)), range.queries]).toEqual([['c'], 2])
})

it('fails only the readers before a gap in the history, and starts again after it', async () => {
  const before = feed.read(start)
  range.recordedSince = range.write('lost')
  await expect(range.within(100, before)).rejects.toMatchObject({ code: 'COMPACTED' })
  await range.pass(10)
  const { through } = (await read(null))!
  range.write('kept')
  expect([keysOf(await read(range.now - 1)), through > range.recordedSince]).toEqual([['kept'], true])
})

it('counts it as progress of its start when ranges begin to record', async () => {
  range = new FakeRange()
  feed = range.feed
  range.answerMs = 1_500
  for (let starts = 0; starts < 3; starts++) {
    const page = feed.read(null)
    await range.pass(1_200)
    expect(feed.heldBy).toBeDefined()
    range.recordedSince = ++range.now
    expect([await range.within(400, page), feed.heldBy]).toEqual([{ items: [], through: 0 }, undefined])
  }
  expect((await range.within(2_000, feed.read(null)))?.through).toBeGreaterThan(range.recordedSince)
})

it('answers a parked reader without progress, and frees its memory once nobody reads', async () => {
  range.write('b')
  const page = feed.read(range.now)
  await range.pass(LONG_POLL_MS)
  feed.onSecond()
  expect([await range.within(1, page), feed.isClosed]).toEqual([{ items: [], through: 0 }, false])
  expect(range.memory.held.bytes).toBeGreaterThan(0)
  await range.pass(CALLER_EXPIRY_MS - LONG_POLL_MS)
  feed.onSecond()
  expect([feed.isClosed, range.memory.held.bytes, range.memory.users.size]).toEqual([true, 0, 0])
})

it('closes with the error of a round, and passes it to its readers', async () => {
  range.failure = new CordilleraError('CLOSED')
  range.write('b')
  await expect(read(start)).rejects.toBe(range.failure)
  expect(feed.isClosed).toBe(true)
})

it('asks nothing for slow readers that left while they waited for their turn', async () => {
  const versions = Array.from({ length: 100 }, () => range.write('b'))
  await range.pass(10)
  for (const recent of range.memory.users) recent.trim(0)
  range.answerMs = CALLER_EXPIRY_MS
  range.queries = 0
  for (const version of versions.toReversed()) void feed.read(version - 1)
  await range.pass(100 * CALLER_EXPIRY_MS)
  expect(range.queries).toBe(1)
})
