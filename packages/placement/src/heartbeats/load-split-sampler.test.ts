import { createHash } from 'node:crypto'
import { type Key, SeededRandom } from '@cordillera/base'
import { PREFIXED_KEY_BYTES_MAX, WriteBlockBuilder } from '@cordillera/ranges'
import type { RangeRequest } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { LoadSplitSampler } from './load-split-sampler.js'

const span = { start: 'default\x00', end: 'default\x01' }

function read(...keys: Key[]): RangeRequest {
  return { kind: 'read', rangeId: 2, epochVersion: 1, at: 0, byFollower: false, keys }
}

function scan(start: Key, end: Key | null): RangeRequest {
  const page = { reverse: false, limit: 10, bytesMax: 1_000, values: true }
  return { kind: 'scan', rangeId: 2, epochVersion: 1, at: 0, byFollower: false, start, end, ...page }
}

function user(i: number): Key {
  return `default\x00user${String(i).padStart(6, '0')}`
}

function sampled(count: number, request: (i: number, random: SeededRandom) => RangeRequest): LoadSplitSampler {
  const sampler = new LoadSplitSampler(new SeededRandom(1))
  const random = new SeededRandom(2)
  for (let i = 0; i < count; i++) sampler.onRequest(request(i, random))
  return sampler
}

it('needs 512 samples, and ignores requests without a key', () => {
  expect(sampled(511, (_, random) => read(user(random.below(100)))).verdict(span)).toBeUndefined()
  expect(sampled(512, (_, random) => read(user(random.below(100)))).verdict(span)).toMatchObject({ kind: 'key' })
  const ofNoKey = { kind: 'index', rangeId: 2, at: 0 } as const
  expect(sampled(1_000, () => ofNoKey).verdict(span)).toBeUndefined()
})

it('reports a hot key, unless a split next to it halves the load', () => {
  const hot = (_: number, random: SeededRandom): RangeRequest =>
    read(random.below(10) < 8 ? user(500) : user(random.below(1_000)))
  expect(sampled(1_000, hot).verdict(span)).toEqual({ kind: 'one-hot-key', key: user(500) })
  expect(sampled(1_000, () => read(user(7))).verdict(span)).toEqual({ kind: 'one-hot-key', key: user(7) })
  // One key gets half the load, and the keys after it get the rest.
  const beside = (_: number, random: SeededRandom): RangeRequest =>
    read(random.below(2) < 1 ? user(5) : user(6 + random.below(100)))
  expect(sampled(1_000, beside).verdict(span)).toMatchObject({
    kind: 'key',
    key: expect.stringMatching(/user0000(0|1)/),
  })
})

it('never picks the start key or a key outside the range', () => {
  const two = (i: number): RangeRequest => read(user(i % 2 === 0 ? 3 : 9))
  expect(sampled(1_000, two).verdict(span)).toEqual({ kind: 'key', key: user(9) })
  expect(sampled(1_000, two).verdict({ start: user(9), end: null })).toBeUndefined()
  expect(sampled(1_000, two).verdict({ start: user(3), end: user(9) })).toBeUndefined()
})

it('does not split a moving load', () => {
  expect(sampled(10_000, (i) => read(user(i))).verdict(span)?.kind).toBe('moving-keys')
  expect(sampled(10_000, (i) => read(user(100_000 - i))).verdict(span)?.kind).toBe('moving-keys')
  // The load jumps to 20 other keys. There is no split key while the samples mix both sets.
  const moving = (i: number, random: SeededRandom): RangeRequest => read(user((i < 1_000 ? 0 : 500) + random.below(20)))
  expect(sampled(1_000, moving).verdict(span)?.key).toMatch(/user0000/)
  expect(sampled(1_256, moving).verdict(span)?.kind).toBe('moving-keys')
  expect(sampled(1_512, moving).verdict(span)?.key).toMatch(/user0005/)
})

it('counts a scan only if it lies entirely on one side', () => {
  const sides = (i: number): RangeRequest => (i % 2 === 0 ? scan(user(0), user(50)) : scan(user(50), user(90)))
  expect(sampled(512, sides).verdict(span)).toEqual({ kind: 'key', key: user(50) })
  const whole = (i: number): RangeRequest => (i % 2 === 0 ? scan(user(0), span.end) : read(user(i % 100)))
  expect(sampled(512, whole).verdict(span)).toBeUndefined()
  expect(sampled(512, () => scan(user(0), null)).verdict({ start: '', end: null })).toBeUndefined()
})

it('samples about 80 keys a second, evenly across large requests', () => {
  const keys = Array.from({ length: 1_000 }, (_, i) => user(i))
  const block = new WriteBlockBuilder(1)
  for (const [i, key] of keys.entries()) block.put(i + 1, key, new Uint8Array(100))
  const write = { kind: 'write', rangeId: 2, count: keys.length, block: block.take() } as const
  for (const request of [write, read(...keys)]) {
    const sampler = new LoadSplitSampler(new SeededRandom(5))
    sampler.onSecond(10_000)
    // Ten seconds of load yield about 800 samples.
    for (let i = 0; i < 100; i++) sampler.onRequest(request)
    const verdict = sampler.verdict(span)
    expect(verdict?.kind).toBe('key')
    const at = keys.findIndex((key) => key >= verdict!.key)
    expect(at).toBeGreaterThan(350)
    expect(at).toBeLessThan(650)
    const sooner = new LoadSplitSampler(new SeededRandom(5))
    sooner.onSecond(10_000)
    for (let i = 0; i < 50; i++) sooner.onRequest(request)
    expect(sooner.verdict(span)).toBeUndefined()
  }
})

it('never picks a bound that is too long for a split command', () => {
  const verdictFor = (length: number) =>
    sampled(512, (i) => (i % 2 === 0 ? read(user(3)) : scan(user(9).padEnd(length), span.end))).verdict(span)
  expect(verdictFor(PREFIXED_KEY_BYTES_MAX)?.kind).toBe('key')
  expect(verdictFor(PREFIXED_KEY_BYTES_MAX + 1)).toBeUndefined()
})

it('reports no hot key outside the range, which would make the heartbeat invalid', () => {
  expect(sampled(512, () => read('other\x00k')).verdict(span)).toBeUndefined()
})

it('a range with few requests gets a split key from fewer samples, after the usual time', () => {
  const random = new SeededRandom(3)
  const sampler = new LoadSplitSampler(random)
  const kindsBySecond = Array.from({ length: 8 }, () => {
    sampler.onSecond(20)
    for (let i = 0; i < 20; i++) {
      const keys = [String(100 + random.below(900))]
      sampler.onRequest({ kind: 'read', rangeId: 2, epochVersion: 1, at: 0, byFollower: false, keys })
    }
    return sampler.verdict({ start: '', end: null })?.kind
  })
  expect(kindsBySecond.indexOf('key')).toBe(6)
})

it.each([
  ['many secrets', 1_000, 1],
  ['two hot secrets', 2, 1],
  ['secrets with fields', 40, 20],
])('the split key for %s is no whole key', (_, secrets, fields) => {
  const secretOf = (i: number) => createHash('md5').update(`${i}`).digest('hex')
  const request = (_: number, random: SeededRandom) =>
    read(`default\x00api/${secretOf(random.below(secrets))}/${random.below(fields)}`)
  const verdict = sampled(1_000, request).verdict(span)
  expect(verdict).toEqual({ kind: 'key', key: expect.stringMatching(/^default\0api\/.{1,3}$/) })
})
