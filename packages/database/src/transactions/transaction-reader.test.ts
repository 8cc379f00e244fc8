import { setImmediate } from 'node:timers/promises'
import { CordilleraError, type Key, SeededRandom, type Version } from '@cordillera/base'
import type { ScanPage, ScanPlan } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import type { Call } from '../store/database-store.js'
import { RUN_GETS_MIN } from './get-read-ahead.js'
import { PLAIN_GETS, TransactionReader } from './transaction-reader.js'

const keyOf = (i: number): Key => `k/${String(i).padStart(5, '0')}`
const NO_VALUE = new Uint8Array(0)

/** Each snapshot lacks other keys, and gives the rest its own version. */
class FakeHost {
  readonly scans: { plan: ScanPlan; call: Call | undefined }[] = []
  gets = 0
  turn: Promise<void> | undefined
  beforeScan = async (): Promise<void> => {}

  constructor(readonly size = 3_000) {}

  versionOf(key: Key, at: Version): Version | undefined {
    const i = Number(key.slice(2))
    return i < this.size && (i + at) % 5 !== 0 ? at : undefined
  }

  async get(key: Key, at: Version) {
    this.gets++
    const version = this.versionOf(key, at)
    return version === undefined ? undefined : { version, value: NO_VALUE }
  }

  async scan(plan: ScanPlan, call?: Call): Promise<ScanPage> {
    this.scans.push({ plan, call })
    await this.beforeScan()
    const { start, end, at, limit } = plan
    const keys = Array.from({ length: this.size }, (_, i) => keyOf(i)).filter(
      (key) => key >= start && key < end! && this.versionOf(key, at) !== undefined,
    )
    const entries = keys.slice(0, limit).map((key) => ({ key, version: at, value: NO_VALUE }))
    return { entries, more: keys.length > limit }
  }

  now(): number {
    return 0
  }

  pause(): Promise<void> | undefined {
    return this.turn
  }
}

async function getInTurn(host: FakeHost, count: number, step = 1): Promise<TransactionReader> {
  const reader = new TransactionReader(host)
  for (let i = 0; i < count; i++) {
    const key = keyOf(i * step)
    expect((await reader.get(key, 1))?.version).toBe(host.versionOf(key, 1))
  }
  return reader
}

it.each([1, 2, 3])('finds what gets find, in any order and at any snapshot (seed %i)', async (seed) => {
  const random = new SeededRandom(seed)
  const host = new FakeHost()
  host.beforeScan = async () => {
    for (let i = random.below(60); i > 0; i--) await undefined
  }
  const reader = new TransactionReader(host)
  for (let step = 0, i = 0, at = 1; step < 10_000; step++) {
    if (random.below(400) === 0) at++
    i = (random.below(400) === 0 ? Math.max(0, i - random.below(50)) : i + 1 + random.below(2)) % 4_000
    expect((await reader.get(keyOf(i), at))?.version).toBe(host.versionOf(keyOf(i), at))
  }
  expect(host.gets).toBeLessThan(5_000)
})

it.each([0, 3_000])('a long run over %i stored keys sends few requests, within its prefix', async (size) => {
  const host = new FakeHost(size)
  await getInTurn(host, 3_000)
  expect(host.gets + host.scans.length).toBeLessThan(100)
  expect(host.scans.filter(({ plan }) => plan.end! > 'k0')).toEqual([])
})

it('a short run does not scan, and a sparse one seldom does', async () => {
  const host = new FakeHost(100_000)
  await getInTurn(host, PLAIN_GETS + RUN_GETS_MIN - 1)
  expect(host.scans).toEqual([])
  await getInTurn(host, 500, 199)
  expect(host.scans.length).toBeLessThanOrEqual(5)
})

it('no get waits for a scan, and the end of the attempt aborts it', async () => {
  const host = new FakeHost()
  host.beforeScan = () => new Promise(() => {})
  const reader = await getInTurn(host, 200)
  reader.endAttempt()
  expect(host.scans.map(({ call }) => call?.cancellation?.isAborted)).toEqual([true])
})

it('a scan that fails is the last, and fails no get', async () => {
  const host = new FakeHost()
  host.beforeScan = () => Promise.reject(new CordilleraError('PERMISSION_DENIED'))
  await getInTurn(host, 200)
  expect(host.scans).toHaveLength(1)
})

it('a long run still lets the event loop turn', async () => {
  const host = new FakeHost()
  const reader = await getInTurn(host, 200)
  const { gets } = host
  let hasTurned = false
  host.turn = setImmediate().then(() => {
    hasTurned = true
  })
  await reader.get(keyOf(200), 1)
  expect([hasTurned, host.gets]).toEqual([true, gets])
})
