import { createHash } from 'node:crypto'
import { BackgroundTimeBudget, CordilleraError, type RangeId, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { describe, expect, it, vi } from 'vitest'
import type { OperationDeps } from './range-leader-rpcs.js'
import { outliers, RangeScrubber, type VoterHash } from './range-scrubber.js'

/** Builds one voter per hash, with ids from 1. Null means no reply. */
function voters(...hashes: (string | null)[]): VoterHash[] {
  return hashes.map((hash, i) => ({
    member: { replicaId: i + 1, nodeId: i + 11, type: 'voter' },
    hash: hash === null ? undefined : { appliedIndex: 7, hash },
  }))
}

const outlierIds = (...hashes: (string | null)[]): number[] =>
  outliers(voters(...hashes)).map(({ replicaId }) => replicaId)

describe('outliers', () => {
  it('finds voters that differ from a majority of all voters', () => {
    expect(outlierIds('a', 'a', 'b')).toEqual([3])
    expect(outlierIds('b', 'a', 'a')).toEqual([1])
    expect(outlierIds('a', 'a', 'a', 'b', 'c')).toEqual([4, 5])
    expect(outlierIds('a', 'a', 'a', 'b', null)).toEqual([4])
  })

  it('finds nothing if all voters agree or no majority does', () => {
    expect(outlierIds('a')).toEqual([])
    expect(outlierIds('a', 'a', 'a')).toEqual([])
    expect(outlierIds('a', 'b')).toEqual([])
    expect(outlierIds('a', 'b', 'c')).toEqual([])
    expect(outlierIds('a', 'b', null)).toEqual([])
    expect(outlierIds('a', 'a', 'b', null, null)).toEqual([])
    expect(outlierIds('a', 'a', 'b', 'b')).toEqual([])
    expect(outlierIds(null, null, null)).toEqual([])
  })

  it('finds nothing in a joint configuration', () => {
    const [first, second, third] = voters('a', 'a', 'b')
    const outgoing = { ...third!, member: { ...third!.member, type: 'outgoing' as const } }
    expect(outliers([first!, second!, outgoing])).toEqual([])
  })
})

it('scrubs the most overdue range first', async () => {
  const clock = new ManualClock()
  const replicas = [1, 2, 3].map((rangeId) => ({ descriptor: { rangeId }, core: { role: 'leader' } }))
  const firstMs = [300, 100, 200]
  const scrubbed: RangeId[] = []
  const scrub = new RangeScrubber({
    clock,
    rpc: { handle: () => {} },
    scrubMs: 10_000,
    replicas: { size: 3, replicas: () => replicas, replica: (rangeId: RangeId) => replicas[rangeId - 1] },
    random: { below: () => firstMs.shift()! },
    finder: { require: async (rangeId: RangeId) => void scrubbed.push(rangeId) },
    logger: { debug: () => {} },
  } as unknown as OperationDeps)
  for (let round = 0; round < 5; round++) {
    scrub.onRound()
    await clock.run(sleep(clock, 1_000))
  }
  expect(scrubbed).toEqual([2, 3, 1])
})

it('replaces no replica on the word of a voter whose tables are damaged', async () => {
  const members = voters('', '', '').map(({ member }) => member)
  const asked: string[] = []
  // The third replica was copied from the second, which meets its damage at the second read.
  const call = async (nodeId: number, method: { name: string }) => {
    asked.push(method.name)
    if (nodeId === 12 && asked.length > members.length) throw new CordilleraError('UNAVAILABLE')
    return { appliedIndex: 7, hash: nodeId === 11 ? 'right' : 'wrong' }
  }
  const scrub = new RangeScrubber({
    clock: new ManualClock(),
    rpc: { handle: () => {}, call },
    finder: { require: async () => ({ rangeId: 2, start: 'a', end: null, epoch: { version: 1 }, replicas: members }) },
    snapshots: {
      open: (_at: number, _deadlineMs: number, done: (error: undefined, at: number) => void) => done(undefined, 5),
      close: () => {},
    },
    onDivergence: async () => true,
    logger: silentLogger,
  } as unknown as OperationDeps)
  const { replicas } = await scrub.compare(2)
  expect(replicas.map(({ hash }) => hash)).toEqual(['right', null, 'wrong'])
  expect(asked).not.toContain('quarantine')
})

it('asks for a hash with the members that release 0.2.0 requires', () => {
  const handle = vi.fn()
  new RangeScrubber({ rpc: { handle } } as unknown as OperationDeps)
  const [hash] = handle.mock.calls.find(([{ name }]) => name === 'hash')!
  const request = { rangeId: 2, replicaId: 1, version: 1, at: 5 }
  expect(hash.encodeRequest(request)).toEqual({ ...request, isVerified: false })
})

it('reads all rows of a lone replica, and holds each snapshot for only one page', async () => {
  const clock = new ManualClock()
  const descriptor = { rangeId: 2, start: '', end: null, epoch: { version: 1 }, replicas: [voters('')[0]!.member] }
  const keys = ['a', 'b', 'c']
  const events: string[] = []
  let version = 0
  const execute = ({ start, at }: { start: string; at: number }, reply: (answer: object) => void): void => {
    const key = keys.find((one) => one >= start)
    events.push(`${key} at ${at}`)
    reply({ kind: 'scanned', entries: [{ key, version: 1, value: Uint8Array.of(1) }], more: key !== 'c' })
  }
  const handlers = new Map<object, (request: object) => unknown>()
  const scrub = new RangeScrubber({
    nodeId: 11,
    clock,
    rpc: {
      handle: handlers.set.bind(handlers),
      call: (_: number, method: object, request: object) => handlers.get(method)!(request),
    },
    finder: { require: async () => descriptor },
    sha256: () => createHash('sha256'),
    replicas: { replica: () => ({ replicaId: 1, descriptor, state: { appliedIndex: 7 } }), execute },
    stateStore: { background: new BackgroundTimeBudget(clock) },
    snapshots: {
      open: (_at: number, _deadlineMs: number, done: (error: undefined, at: number) => void) =>
        done(undefined, ++version),
      close: (at: number) => events.push(`close ${at}`),
    },
  } as unknown as OperationDeps)
  const { replicas } = await clock.run(scrub.compare(2))
  expect(replicas).toEqual([{ nodeId: 11, appliedIndex: 7, hash: expect.any(String) }])
  expect(events).toEqual(['a at 1', 'close 1', 'b at 2', 'close 2', 'c at 3', 'close 3'])
})
