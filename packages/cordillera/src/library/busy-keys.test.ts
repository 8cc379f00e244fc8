// Transactions that wait in line, on a client of a simulated cluster.
import { tracingChannel } from 'node:diagnostics_channel'
import { setMaxListeners } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import type { Cordillera } from '../index.js'
import { simulate } from '../simulate.js'

function withClient(run: (db: Cordillera) => Promise<void>): Promise<unknown> {
  return simulate({ seeds: '1', nodes: 1, ranges: 1, faults: [] }, async (sim) => {
    const db = sim.connect()
    await db.put('n', '0')
    await run(db)
    await db.close()
  })
}

function raise(db: Cordillera, options?: { signal: AbortSignal }): Promise<void> {
  return db.transaction(async (tx) => tx.put('n', `${Number(await tx.get('n')) + 1}`), options)
}

it('a commit that waits for a clear does not deadlock with an update in its line', () =>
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

it('an abort ends a long line at once, and frees its key', () =>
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
  }))
