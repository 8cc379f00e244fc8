import { Buffer } from 'node:buffer'
import { CordilleraError, type ErrorCode, sleep } from '@cordillera/base'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { FakeCluster, TTL_MS } from './testing/fake-cluster.js'

let cluster: FakeCluster
let a: ReturnType<FakeCluster['connect']>
let b: typeof a
beforeEach(() => {
  cluster = new FakeCluster()
  a = cluster.connect()
  b = cluster.connect()
})

const codeOf = (call: Promise<unknown>) => cluster.run(call.then(() => 'resolved').catch(({ code }) => code))
const tokens = async () => (await cluster.queue()).map(({ token }) => token)
const failAfter = (ms: number, code: ErrorCode) =>
  sleep(cluster.clock, ms).then(() => Promise.reject(new CordilleraError(code)))

async function suffer(fault: typeof a.fault, ms: number): Promise<void> {
  a.fault = fault
  await cluster.pass(ms)
  a.fault = ''
}

describe('a lock', () => {
  it('keeps one entry and one token through lost answers, and its fence rises', async () => {
    const taking = a.lock()
    await suffer('answers-lost', 1_000)
    const lock = await cluster.run(taking)
    const { until } = lock
    await suffer('answers-lost', 2_500)
    await cluster.pass(3 * TTL_MS)
    expect([lock.hasEnded, lock.until > until, await tokens()]).toEqual([false, true, [lock.token]])
    expect([await codeOf(b.lock(100)), await tokens()]).toEqual(['LOCK_HELD', [lock.token]])
  })

  it('is given up well before it passes on, and a waiter whose entry ended queues again', async () => {
    const { signal } = await cluster.run(a.lock())
    const again = a.lock()
    await cluster.pass(10)
    const next = b.lock()
    await suffer('cut-off', 5_100)
    expect([signal.aborted, (await tokens()).length]).toEqual([true, 3])
    a.fault = 'cut-off'
    const second = await cluster.run(next)
    a.fault = ''
    await cluster.run(second.release())
    expect((await cluster.run(again)).token).toBeGreaterThan(second.token)
  })

  it('sends no write after a pause, even before any timer has run', async () => {
    const lock = await cluster.run(a.lock())
    const send = vi.fn()
    cluster.clock.stall(5_000)
    await expect(lock.fenced(send)).rejects.toMatchObject({ code: 'LOCK_LOST' })
    expect(send).not.toHaveBeenCalled()
  })

  it('has an aborted signal after a pause, even before any timer has run', async () => {
    const lock = await cluster.run(a.lock())
    expect(lock.signal.aborted).toBe(false)
    cluster.clock.stall(5_000)
    expect(lock.signal.reason).toMatchObject({ code: 'LOCK_LOST' })
  })

  it('is lost, without harm to its session, if a renewal breaks an invariant', async () => {
    const { signal } = await cluster.run(a.lock())
    vi.spyOn(a.store, 'put').mockResolvedValueOnce(1)
    await cluster.pass(2_700)
    expect(signal.reason).toMatchObject({ code: 'LOCK_LOST', message: expect.stringContaining('only rises') })
    expect(await codeOf(a.session.put('key', Buffer.from('own')))).toBe('resolved')
  })
})

describe('a fenced write', () => {
  it.each([
    ['is repeated if a renewal has moved its fence', 3_000, 'resolved', 2],
    ['loses the lock if its newest fence is refused', 10, 'LOCK_LOST', 1],
  ])('%s', async (_, slowMs, code, attempts) => {
    const lock = await cluster.run(a.lock())
    const fences = new Set<number>()
    const write = lock.fenced(async ({ until }) => fences.add(until).size === 1 && failAfter(slowMs, 'LOCK_LOST'))
    expect([await codeOf(write), fences.size, lock.hasEnded]).toEqual([code, attempts, code === 'LOCK_LOST'])
  })

  it.each([
    ['CONFLICT', 0],
    ['OUTCOME_UNKNOWN', 1],
  ] as const)('delays a release; after %s, %i entries stay', async (code, staying) => {
    const lock = await cluster.run(a.lock())
    const write = lock.fenced(() => failAfter(2 * TTL_MS, code)).catch(() => {})
    const released = lock.release()
    await cluster.pass(2 * TTL_MS - 100)
    expect([await codeOf(lock.fenced(async () => {})), await tokens()]).toEqual(['LOCK_LOST', [lock.token]])
    await cluster.run(Promise.all([write, released]))
    expect(await tokens()).toHaveLength(staying)
  })
})

describe('a session', () => {
  const textOf = (key: string) => cluster.get(key)?.value.toString()

  it('keeps its key through lost answers, and puts it back after an outage', async () => {
    await cluster.run(a.session.put('key', Buffer.from('own')))
    await suffer('answers-lost', 3_000)
    await cluster.pass(2 * TTL_MS)
    expect(textOf('key')).toBe('own')
    await suffer('cut-off', TTL_MS)
    expect(textOf('key')).toBeUndefined()
    await cluster.pass(1_000)
    expect(textOf('key')).toBe('own')
  })

  it('leaves a key alone once another client has written or deleted it', async () => {
    for (const key of ['written', 'deleted']) await cluster.run(a.session.put(key, Buffer.from('own')))
    await cluster.run(b.store.put('written', Buffer.from('own'), { ttlMs: TTL_MS }))
    await cluster.run(b.store.delete('deleted', cluster.get('deleted')!.version))
    await cluster.pass(TTL_MS)
    expect([textOf('written'), textOf('deleted')]).toEqual([undefined, undefined])
  })

  it('reports each expiry once, even during the outage, and a key that another client took', async () => {
    const reasons: string[] = []
    await cluster.run(a.session.put('key', Buffer.from('own'), (reason) => reasons.push(reason)))
    await suffer('answers-lost', 3_000)
    await cluster.pass(TTL_MS)
    expect(reasons).toEqual([])
    await suffer('cut-off', 3 * TTL_MS)
    expect(reasons).toEqual(['expired'])
    await cluster.pass(1_000)
    cluster.aheadMs = TTL_MS
    await cluster.pass(TTL_MS)
    await cluster.run(b.store.put('key', Buffer.from('other'), {}))
    await cluster.pass(3 * TTL_MS)
    expect(reasons).toEqual(['expired', 'expired', 'taken'])
  })

  it('ends its waits and deletes its entries when it closes', async () => {
    await cluster.run(Promise.all([a.session.put('key', Buffer.from('own')), a.lock()]))
    const waiting = a.lock().catch(({ code }) => code)
    await cluster.pass(100)
    await cluster.run(a.session.close(), 100)
    expect([await waiting, await codeOf(a.lock())]).toEqual(['CLOSED', 'CLOSED'])
    expect([textOf('key'), await tokens()]).toEqual([undefined, []])
  })
})
