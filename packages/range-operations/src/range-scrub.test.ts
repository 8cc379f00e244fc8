import { ManualClock, type RangeId, sleep } from '@cordillera/base'
import { describe, expect, it } from 'vitest'
import type { OperationDeps } from './leader-calls.js'
import { outliers, RangeScrub, type VoterHash } from './range-scrub.js'

/** Builds one voter per hash, with ids from 1. Null means no reply. */
function voters(...hashes: (string | null)[]): VoterHash[] {
  return hashes.map((hash, i) => ({
    place: { replicaId: i + 1, nodeId: i + 11, type: 'voter' },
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
    const outgoing = { ...third!, place: { ...third!.place, type: 'outgoing' as const } }
    expect(outliers([first!, second!, outgoing])).toEqual([])
  })
})

it('scrubs the most overdue range first', async () => {
  const clock = new ManualClock()
  const replicas = [1, 2, 3].map((rangeId) => ({ descriptor: { rangeId }, core: { role: 'leader' } }))
  const firstMs = [300, 100, 200]
  const scrubbed: RangeId[] = []
  const scrub = new RangeScrub({
    clock,
    calls: { handle: () => {} },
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
