import { type NodeId, type RangeId, SeededRandom, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { spanAt } from '@cordillera/ranges'
import { beforeEach, expect, it } from 'vitest'
import { IdleRangeReporter } from '../serving/idle-range-reporter.js'
import type { WatchContext } from '../watch-context.js'
import { IdleRangePoller } from './idle-range-poller.js'

const NODES = [1, 2, 3]
const random = new SeededRandom(1)
const keyOf = (rangeId: RangeId) => `${10_000 + rangeId}`
const membersOf = (...types: string[]) => types.map((type, i) => ({ replicaId: i + 1, type }))

/** Node 1 leads. A replica has the id of its node. */
function fakeReplica(node: NodeId, rangeId: RangeId) {
  const recording = { spans: [{ start: keyOf(rangeId), end: keyOf(rangeId + 1), since: 1 }], lastChange: 0 }
  return {
    replicaId: node,
    term: 1,
    isReadyLeader: node === 1,
    descriptor: { replicas: membersOf('voter', 'voter', 'voter') },
    core: { lastIndex: 1 },
    state: { appliedIndex: 1, metadata: { recording, transactions: { hasIntents: false } } },
    order: { shareMaxReadTimestamp() {} },
  }
}

class FakeNode {
  readonly replicas = new Map<RangeId, ReturnType<typeof fakeReplica>>()
  link: 'up' | 'down' | 'loses-replies' | 'hangs' = 'up'
  callsLeft = Number.POSITIVE_INFINITY
  replyBytes = 0
  delayMs = 0
  #touched: RangeId[] = []
  #answer!: (request: unknown, from: NodeId) => unknown

  constructor(node: NodeId, ranges: number) {
    for (let rangeId = 1; rangeId <= ranges; rangeId++) this.replicas.set(rangeId, fakeReplica(node, rangeId))
    this.restart()
  }

  restart(): void {
    this.#touched = [...this.replicas.keys()]
    const replicas = { takeTouched: () => this.#touched.splice(0), replica: (id: RangeId) => this.replicas.get(id) }
    const handle = (_: unknown, answer: () => unknown): void => {
      this.#answer = answer
    }
    new IdleRangeReporter({ random, replicas, rpc: { handle } } as unknown as WatchContext)
  }

  touch(rangeId: RangeId) {
    this.#touched.push(rangeId)
    return this.replicas.get(rangeId)!
  }

  async handleRpc(request: unknown): Promise<unknown> {
    if (this.delayMs > 0) await sleep(clock, this.delayMs)
    if (this.link === 'hangs') return new Promise(() => {})
    if (this.link === 'down' || this.callsLeft-- <= 0) return undefined
    const reply = this.#answer(request, 1)
    this.replyBytes += JSON.stringify(reply).length
    return this.link === 'up' ? reply : undefined
  }
}

const clock = new ManualClock()
let leader: FakeNode
let peer: FakeNode
let third: FakeNode
let caller: IdleRangePoller
let now = 100

const call = (since = 10) => clock.run(caller.idleSpans(since, ++now))
const isIdle = async (rangeId: RangeId) => spanAt(await call(), keyOf(rangeId))?.since === 10

async function start(ranges: number): Promise<void> {
  leader = new FakeNode(1, ranges)
  peer = new FakeNode(2, ranges)
  third = new FakeNode(3, ranges)
  const tryCall = (node: NodeId, _: unknown, request: unknown) => [leader, peer, third][node - 1]!.handleRpc(request)
  caller = new IdleRangePoller({ clock, nodes: () => NODES, rpc: { tryCall } } as unknown as WatchContext)
  // Only the peer can confirm the leader.
  third.link = 'down'
  expect(await call()).toMatchObject([{ start: keyOf(1), end: keyOf(ranges + 1) }])
}

beforeEach(() => start(3))

it('names only the range that changed, however many are idle', async () => {
  await start(600)
  leader.replyBytes = 0
  leader.touch(5)
  leader.touch(7).state.metadata.recording.lastChange = 50
  expect(await call()).toMatchObject([{ since: 10 }, { rangeId: 7, leader: 1, since: 50 }, { since: 10 }])
  expect(leader.replyBytes).toBeLessThan(250)
  expect(await call(50)).toHaveLength(1)
})

const describeAs = (descriptor: object) => Object.assign(leader.touch(2).descriptor, descriptor)

it.each<[string, () => unknown]>([
  ['an unapplied entry', () => leader.touch(2).core.lastIndex++],
  ['an intent', () => Object.assign(leader.touch(2).state.metadata.transactions, { hasIntents: true })],
  ['a newer recording', () => Object.assign(leader.touch(2).state.metadata.recording.spans[0]!, { since: 11 })],
  ['a freeze', () => describeAs({ merge: { kind: 'frozen' } })],
  ['a joint configuration', () => describeAs({ replicas: membersOf('voter', 'outgoing', 'incoming') })],
  ['only a learner to confirm it', () => describeAs({ replicas: membersOf('voter', 'learner', 'voter') })],
  ['a peer in a later term', () => peer.touch(2).term++],
  ['a removed peer', () => peer.touch(2) && peer.replicas.delete(2)],
])('a range with %s is not idle', async (_, change) => {
  change()
  expect([await isIdle(2), await isIdle(1), await isIdle(3)]).toEqual([false, true, true])
})

it('does not count the old reports of an absent node, and waits for it only once', async () => {
  peer.link = 'hangs'
  expect(await call()).toEqual([])
  third.link = 'up'
  const sinceMs = clock.now()
  expect([await isIdle(2), clock.now()]).toEqual([true, sinceMs])
})

it('waits for a slow node again only after it has answered in time', async () => {
  const waitsMs: number[] = []
  for (const delayMs of [1_500, 1_500, 100, 100]) {
    peer.delayMs = delayMs
    const sinceMs = clock.now()
    await call()
    waitsMs.push(clock.now() - sinceMs)
    await clock.run(sleep(clock, delayMs))
  }
  expect(waitsMs).toEqual([1_000, 0, 0, 100])
  expect(await isIdle(2)).toBe(true)
})

it('learns what a lost reply said', async () => {
  peer.touch(2).term++
  peer.link = 'loses-replies'
  await call()
  peer.link = 'up'
  expect([await isIdle(2), await isIdle(1)]).toEqual([false, true])
})

it('forgets the reports from before a restart', async () => {
  peer.replicas.delete(2)
  peer.restart()
  expect([await isIdle(2), await isIdle(1)]).toEqual([false, true])
})

it('does not count a node whose last page is missing', async () => {
  await start(600)
  for (const rangeId of peer.replicas.keys()) peer.touch(rangeId).term++
  peer.callsLeft = 1
  expect(await call()).toEqual([])
})

it('covers a merged range once its right half is gone', async () => {
  leader.touch(1).state.metadata.recording.spans[0]!.end = keyOf(3)
  expect(await isIdle(1)).toBe(false)
  leader.touch(2)
  leader.replicas.delete(2)
  expect(await call()).toMatchObject([{ start: keyOf(1), end: keyOf(4) }])
})
