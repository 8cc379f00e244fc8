import { Buffer } from 'node:buffer'
import { CordilleraError, NO_BYTES } from '@cordillera/base'
import { beforeEach, describe, expect, it } from 'vitest'
import { WAITERS_MAX } from './limits.js'
import { breakLock, createEntry, type LockEntry, removeEntry, renewEntry } from './lock-entry.js'
import { FakeCluster, QUEUE, TTL_MS } from './testing/fake-cluster.js'

const HOUR_MS = 3_600_000
let cluster: FakeCluster
let a: ReturnType<FakeCluster['connect']>
beforeEach(() => {
  cluster = new FakeCluster()
  a = cluster.connect()
})

const turnOf = (own: LockEntry, waitMs = HOUR_MS, { queues } = a, signal = new AbortController().signal) =>
  queues.awaitTurn(QUEUE, own, cluster.clock.now() + waitMs, signal)

describe('an entry', () => {
  it('is not touched by a late release or renewal of an older entry with its id', async () => {
    const old = await cluster.join('id')
    await cluster.run(removeEntry(a.store, old))
    const newer = await cluster.join('id')
    await cluster.run(removeEntry(a.store, old))
    expect([await cluster.run(renewEntry(a.store, old)), await cluster.queue()]).toEqual([undefined, [newer]])
  })

  it('that is broken outlasts a concurrent renewal, and blocks the queue without a holder', async () => {
    const held = await cluster.join('held')
    const breaking = breakLock(a.store, QUEUE)
    await cluster.pass(1)
    const renewed = (await cluster.run(renewEntry(a.store, held)))!
    const broken = (await cluster.run(breaking))!
    expect([broken.until > renewed.until, await cluster.queue()]).toEqual([true, [broken]])
    expect(await cluster.run(renewEntry(a.store, renewed))).toBeUndefined()
    expect(await cluster.run(turnOf(renewed))).toEqual({ kind: 'gone' })
    expect(await cluster.run(turnOf(await cluster.join('next'), 0))).toEqual({ kind: 'waiting', first: broken })
  })

  it.each([
    ['no header', 'text', TTL_MS],
    ['another time to live than its header', '{"ttlMs":10000,"ticket":1,"broken":false}\n', HOUR_MS],
    ['a token from the future', '{"ttlMs":10000,"ticket":999999999999,"broken":false}\n', TTL_MS],
  ])('with %s is not in the queue', async (_, text, ttlMs) => {
    await cluster.run(a.store.put(`${QUEUE}forged`, Buffer.from(text), { ttlMs }))
    expect(await cluster.queue()).toEqual([])
  })
})

describe('a waiter', () => {
  it('is served by token, and follows the whole queue only near its front', async () => {
    const entries: LockEntry[] = []
    for (let id = 99; id >= 60; id--) entries.push(await cluster.join(`${id}`))
    const served: LockEntry[] = []
    const waits = entries.slice(1).map(async (own) => {
      expect(await turnOf(own, HOUR_MS, cluster.connect())).toEqual({ kind: 'first' })
      served.push(own)
      await removeEntry(a.store, own)
    })
    await cluster.pass(100)
    expect([...cluster.watches].filter(({ plan }) => plan.start === QUEUE)).toHaveLength(16)
    expect(served).toEqual([])
    await cluster.run(Promise.all([removeEntry(a.store, entries[0]!), ...waits]), 1_000)
    expect(served).toEqual(entries.slice(1))
  })

  it('shares a scan and a watch with its process, and the watch ends a second after the last', async () => {
    const [first, ...others] = [await cluster.join('1'), await cluster.join('2'), await cluster.join('3')]
    const turns = await cluster.run(Promise.all(others.map((own) => turnOf(own, 100))))
    expect(turns).toEqual(others.map(() => ({ kind: 'waiting', first })))
    await cluster.pass(900)
    expect([cluster.scans, cluster.watches.size]).toEqual([1, 1])
    await cluster.pass(200)
    expect(cluster.watches.size).toBe(0)
  })

  it('does not share a scan that is already under way', async () => {
    const first = await cluster.join('1')
    const earlier = turnOf(first)
    await cluster.pass(1.5)
    await cluster.run(Promise.all([earlier, turnOf(first)]))
    expect(cluster.scans).toBe(2)
  })

  it('gets its turn when the holder has expired, without an event', async () => {
    await cluster.join('dead')
    const turn = turnOf(await cluster.join('own', HOUR_MS))
    expect(await cluster.run(turn, TTL_MS + 4_000)).toEqual({ kind: 'first' })
    expect(cluster.clock.now()).toBeGreaterThan(TTL_MS)
  })

  it('gets no turn from a scan once its own entry has ended', async () => {
    const own = await cluster.join('own')
    cluster.aheadMs = TTL_MS
    expect(await cluster.run(turnOf(own))).toEqual({ kind: 'gone' })
  })

  it('gets no turn from a watch that still shows its ended entry', async () => {
    const holder = await cluster.join('holder', HOUR_MS)
    const turn = turnOf(await cluster.join('own'))
    await cluster.pass(100)
    cluster.aheadMs = TTL_MS
    await cluster.run(removeEntry(a.store, holder))
    expect(await cluster.run(turn)).toEqual({ kind: 'gone' })
  })

  it('stops at once when its signal aborts', async () => {
    const first = await cluster.join('1')
    const stop = new AbortController()
    const turn = turnOf(await cluster.join('2'), HOUR_MS, a, stop.signal)
    await cluster.pass(100)
    stop.abort()
    expect(await cluster.run(turn, 1)).toEqual({ kind: 'waiting', first })
  })

  it('is refused only beyond the limit', async () => {
    const join = (_: unknown, id: number) => createEntry(a.store, { key: QUEUE + id, ttlMs: TTL_MS, value: NO_BYTES })
    const entries = await cluster.run(Promise.all(Array.from({ length: WAITERS_MAX + 2 }, join)))
    const turns = await cluster.run(Promise.all(entries.slice(-2).map((own) => turnOf(own!, 0))))
    expect(turns.map(({ kind }) => kind)).toEqual(['waiting', 'crowded'])
  })

  it('gets the error of its watch, and the next waiter opens a new one', async () => {
    const holder = await cluster.join('1')
    const own = await cluster.join('2')
    const failed = turnOf(own)
    await cluster.pass(100)
    for (const watch of cluster.watches) watch.fail(new CordilleraError('UNAVAILABLE'))
    await expect(cluster.run(failed)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    const [turn] = await cluster.run(Promise.all([turnOf(own), removeEntry(a.store, holder)]), 100)
    expect(turn).toEqual({ kind: 'first' })
  })
})

it('an observer sees each holder and value, but no waiter or renewal', async () => {
  const seen: unknown[] = []
  const stop = new AbortController()
  const observing = (async () => {
    for await (const holder of a.coordination.observe(QUEUE, stop.signal))
      seen.push(holder && `${holder.key.at(-1)}=${Buffer.from(holder.value)}`)
  })()
  await cluster.pass(50)
  const [first] = [await cluster.join('1'), await cluster.join('2')]
  for (const change of [
    () => renewEntry(a.store, first),
    () => renewEntry(a.store, first, Buffer.from('new')),
    () => removeEntry(a.store, first),
    () => breakLock(a.store, QUEUE),
  ]) {
    void change()
    await cluster.pass(50)
  }
  stop.abort()
  await cluster.run(observing, 1)
  expect(seen).toEqual([undefined, '1=', '1=new', '2=', undefined])
})
