import { Deferred, sleep } from '@cordillera/base'
import { expect, it } from 'vitest'
import { fakeDatabase } from '../testing/fake-store.js'
import { unlessCancelled } from '../waiting.js'

const TICK_MS = 10

/** Its store serves one read per tick, or 50 transactions a second. Its clock runs by itself. */
function slowDatabase() {
  const { db, store } = fakeDatabase()
  const { clock } = store
  const cluster = { readMs: TICK_MS, roundTripMs: 0, freeAtMs: 0 }
  store.transactions.get = async (key, _at, call) => {
    if (key.endsWith('locked')) await unlessCancelled(call?.cancellation, new Deferred().promise)
    cluster.freeAtMs = Math.max(cluster.freeAtMs, clock.now()) + cluster.readMs
    await unlessCancelled(call?.cancellation, sleep(clock, cluster.freeAtMs - clock.now() + cluster.roundTripMs))
    return undefined
  }
  const tick = (): void => {
    clock.advance(TICK_MS)
    if (db.status !== 'closed') setImmediate(tick)
  }
  setImmediate(tick)

  const timeout = (ms: number) => {
    const controller = new AbortController()
    clock.after(ms, () => controller.abort('timeout'))
    return { signal: controller.signal }
  }
  let started = 0
  /** Resolves to false if the transaction is aborted. */
  const transact = (options?: { signal: AbortSignal }): Promise<boolean> =>
    db
      .transaction(async (tx) => {
        started++
        await tx.get('a')
        await tx.get('b')
        return true
      }, options)
      .catch((error) => (error.code === 'LEVEL_ABORTED' ? false : Promise.reject(error)))
  /** Resolves to the successes per second. */
  async function offer(perSecond: number, seconds: number): Promise<number> {
    let successes = 0
    for (let i = 0; i < perSecond * seconds; i++) {
      void transact(timeout(2_000)).then((isDone) => isDone && successes++)
      await sleep(clock, 1_000 / perSecond)
    }
    return successes / seconds
  }
  async function startsCrowdAtOnce(): Promise<boolean> {
    const before = started
    for (let i = 0; i < 300; i++) void transact(timeout(2_000))
    await sleep(clock, 3 * TICK_MS)
    return started - before >= 300
  }
  return { db, store, clock, cluster, timeout, transact, offer, startsCrowdAtOnce }
}

async function overloadedDatabase() {
  const slow = slowDatabase()
  await slow.offer(100, 5)
  return slow
}

it.each([0, 500])('transactions keep succeeding in an overload, with round trips of %i ms', async (roundTripMs) => {
  const { cluster, offer } = slowDatabase()
  cluster.roundTripMs = roundTripMs
  await offer(100, 12)
  expect(await offer(100, 8)).toBeGreaterThan(35)
})

it('transactions that wait for a locked key do not hold up the others', async () => {
  const { db, offer } = slowDatabase()
  const controller = new AbortController()
  const options = { signal: controller.signal }
  const stuck = Promise.allSettled(Array.from({ length: 8 }, () => db.transaction((tx) => tx.get('locked'), options)))
  await offer(100, 12)
  const perSecond = await offer(100, 8)
  controller.abort()
  await stuck
  expect(perSecond).toBeGreaterThan(35)
})

it('the limit ends after the overload', async () => {
  const { clock, startsCrowdAtOnce } = await overloadedDatabase()
  expect(await startsCrowdAtOnce()).toBe(false)
  await sleep(clock, 7_000)
  expect(await startsCrowdAtOnce()).toBe(true)
})

it('the limit ends when a range is lost', async () => {
  const { store, startsCrowdAtOnce } = await overloadedDatabase()
  Object.assign(store, { hasLostRange: true })
  expect(await startsCrowdAtOnce()).toBe(true)
})

it('a few impatient callers cause no limit', async () => {
  const { cluster, timeout, transact, startsCrowdAtOnce } = slowDatabase()
  Object.assign(cluster, { readMs: 0, roundTripMs: 200 })
  for (let i = 0; i < 16; i++) await Promise.all([300, 2_000, 2_000].map((ms) => transact(timeout(ms))))
  expect(await startsCrowdAtOnce()).toBe(true)
})

it('an outage causes no limit', async () => {
  const { store, offer, startsCrowdAtOnce } = slowDatabase()
  const outage = new Deferred()
  store.readsWaitFor = outage.promise
  await offer(20, 5)
  outage.resolve()
  expect(await startsCrowdAtOnce()).toBe(true)
})

it('patient transactions finish while an overload lasts', async () => {
  const { timeout, transact, offer } = await overloadedDatabase()
  const patient = Array.from({ length: 40 }, (_, i) => transact(i < 5 ? undefined : timeout(60_000)))
  const burst = offer(100, 9)
  const first = await Promise.race([Promise.all(patient), burst])
  await burst
  expect(first).toEqual(patient.map(() => true))
})

it('transactions that await each other take no room', async () => {
  const { db, timeout } = await overloadedDatabase()
  const [options, allArrived] = [timeout(2_000), new Deferred()]
  let arrived = 0
  const meet = (): Promise<void> => {
    if (++arrived === 200) allArrived.resolve()
    return allArrived.promise
  }
  await Promise.all(Array.from({ length: 200 }, () => db.transaction(meet, options)))
})

it('close waits for queued transactions', async () => {
  const { db, store, timeout } = await overloadedDatabase()
  for (let i = 0; i < 100; i++) void db.transaction((tx) => tx.put(`${i}`, 'v'), timeout(60_000))
  await db.close()
  expect(store.writes.flat()).toHaveLength(100)
})
