// Transactions that wait in a queue, on a client of a simulated cluster.
import { tracingChannel } from 'node:diagnostics_channel'
import { setMaxListeners } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import type { Cordillera } from '../index.js'
import { type Simulation, simulate } from '../simulate.js'

async function withClient(run: (db: Cordillera, sim: Simulation) => Promise<void>): Promise<void> {
  await simulate({ seeds: '1', nodes: 1, ranges: 1, faults: [] }, async (sim) => {
    const db = sim.connect()
    await db.put('n', '0')
    await run(db, sim)
    await db.close()
  })
}

function raise(db: Cordillera, options?: { signal: AbortSignal }): Promise<void> {
  return db.transaction(async (tx) => tx.put('n', `${Number(await tx.get('n')) + 1}`), options)
}

it('a commit that waits for a clear does not deadlock with an update in its queue', () =>
  withClient(async (db) => {
    // Under a lock, an update runs as a transaction. The clear waits for it.
    const lock = await db.session().lock('l')
    const calls = Promise.all([
      db.update('n', () => 'updated', { while: lock }),
      db.clear({ gte: 'n', lte: 'n' }),
      db.transaction((tx) => tx.put('n', 'committed')),
    ])
    expect(await Promise.race([calls.then(() => db.get('n')), sleep(60_000, 'stuck')])).toBe('committed')
  }))

it('an abort ends a long queue at once, and frees its key', () =>
  withClient(async (db) => {
    const aborter = new AbortController()
    setMaxListeners(0, aborter.signal)
    const calls = Array.from({ length: 2_000 }, () => raise(db, { signal: aborter.signal }))
    const outcomes = Promise.allSettled(calls)
    while (Number(await db.get('n')) < 20);
    aborter.abort()
    const abortedAtMs = performance.now()
    const committed = (await outcomes).filter(({ status }) => status === 'fulfilled').length
    await raise(db)
    expect(performance.now() - abortedAtMs).toBeLessThan(500)
    // The outcome of the holder's commit may be unknown.
    expect([committed + 1, committed + 2]).toContain(Number(await db.get('n')))
  }))

it.each(['return', 'throw'])('losers that %s without a write do not take turns', (how) =>
  withClient(async (db) => {
    const startedMs = performance.now()
    const claim = () =>
      db.transaction(async (tx) => {
        const owner = await tx.get('seat')
        await sleep(100)
        if (owner === undefined) await tx.put('seat', 'taken')
        else if (how === 'throw') throw new Error('taken')
        return owner === undefined
      })
    const wins = await Promise.all(Array.from({ length: 200 }, () => claim().catch(() => false)))
    expect(wins.filter(Boolean)).toHaveLength(1)
    expect(performance.now() - startedMs).toBeLessThan(2_000)
  }),
)

it.each(['invoice', 'order'])('transactions that take a number for an %s are served in order', (name) =>
  withClient(async (db, sim) => {
    sim.nodes[0]!.slowDisk(10)
    let [commits, passedMax] = [0, 0]
    const caller = async (): Promise<void> => {
      while (commits < 100) {
        const before = commits
        await db.transaction(async (tx) => {
          const number = `${Number(await tx.get('n')) + 1}`
          // The names sort before and after the counter.
          for (const key of ['n', `${name}:${number}`].sort()) await tx.put(key, number)
        })
        passedMax = Math.max(passedMax, commits++ - before)
      }
    }
    await Promise.all(Array.from({ length: 8 }, caller))
    expect(passedMax).toBeLessThan(16)
  }),
)

it.each([1.25, 2, 4])('a key keeps committing at %d times its capacity, while callers time out', (load) =>
  withClient(async (db) => {
    const [workMs, turns] = [100, 50]
    const sell = () =>
      db.transaction(async (tx) => tx.put('n', await sleep(workMs, `${Number(await tx.get('n')) + 1}`)), {
        signal: AbortSignal.timeout(1_000),
      })
    const offer = async (): Promise<number> => {
      for (let i = 0; i < turns * load; i++) {
        sell().catch(() => {})
        await sleep(workMs / load)
      }
      return Number(await db.get('n'))
    }
    const before = await offer()
    expect((await offer()) - before).toBeGreaterThan(0.75 * turns)
  }),
)

it('tracing shows the attempts and waits of a client', () =>
  withClient(async (db) => {
    const messages: unknown[] = []
    const onEnd = (message: unknown): void => {
      if (Reflect.get(Object(message), 'operation') === 'transaction') messages.push(message)
    }
    const { asyncEnd } = tracingChannel('cordillera')
    asyncEnd.subscribe(onEnd)
    onTestFinished(() => void asyncEnd.unsubscribe(onEnd))
    await Promise.all(Array.from({ length: 20 }, () => raise(db)))
    expect(messages[0]).toMatchObject({ attempts: 1, conflicts: 0, waitedMs: 0 })
    expect(messages[19]).toMatchObject({ attempts: 2, conflicts: 1, waitedMs: expect.toSatisfy((ms) => ms > 0) })
    expect(messages[0]).not.toHaveProperty('conflictKey')
    expect(messages[19]).toHaveProperty('conflictKey', 'n')
  }))
