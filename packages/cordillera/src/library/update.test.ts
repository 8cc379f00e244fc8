// `update` against real routers and nodes, in virtual time.
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { type Simulation, simulate } from '../simulate.js'

const append =
  (text: string) =>
  (old = '') =>
    old + text
const codeOf = (call: Promise<unknown>) => call.catch(({ code }) => code)
const inCluster = (scenario: (sim: Simulation) => Promise<void>) =>
  simulate({ seeds: '1', nodes: 1, ranges: 1, faults: [] }, scenario)

it('no client starves on a key that others update without a pause', () =>
  inCluster(async (sim) => {
    const clients = Array.from({ length: 4 }, () => sim.connect())
    const counts = clients.map(() => 0)
    await Promise.all(
      clients.map(async (db, i) => {
        while (Math.min(...counts) < 5) {
          await db.update('k', append(`${i}`))
          expect(++counts[i]!).toBeLessThan(500)
        }
      }),
    )
    const text = (await clients[0]!.get('k'))!
    expect(counts.map((_, i) => text.split(`${i}`).length - 1)).toEqual(counts)
  }))

it('an abort at any moment tells the truth, and does not affect a call that shares the write', () =>
  inCluster(async (sim) => {
    const db = sim.connect()
    await db.put('warm', 'up')
    const codes = new Set<unknown>()
    const triggers = [queueMicrotask, setImmediate, ...[1, 2, 4].map((ms) => (run: () => void) => setTimeout(run, ms))]
    for (const [i, trigger] of [
      ...triggers,
      ...triggers.map((one) => (run: () => void) => afterMicrotasks(() => one(run))),
    ].entries()) {
      const controller = new AbortController()
      const change = (old = ''): string => {
        trigger(() => controller.abort())
        return `${old}a`
      }
      const [code, other] = await Promise.all([
        codeOf(db.update(`k${i}`, change, controller)),
        db.update(`k${i}`, append('b')),
      ])
      codes.add(code)
      expect([other, await db.get(`k${i}`)]).toEqual(code === 'LEVEL_ABORTED' ? ['b', 'b'] : ['ab', 'ab'])
    }
    expect([...codes]).toEqual(expect.arrayContaining(['LEVEL_ABORTED', 'OUTCOME_UNKNOWN']))
  }))

/** By then, the write is in the router's queue. */
async function afterMicrotasks(run: () => void): Promise<void> {
  for (let i = 0; i < 20; i++) await undefined
  run()
}

it('an entry that expires before the write counts as absent', () =>
  inCluster(async (sim) => {
    const db = sim.connect()
    await db.put('k', 'old', { ttl: 5_000 })
    const seen: unknown[] = []
    const updated = db.update('k', (old) => {
      if (seen.push(old) === 1) sim.nodes[0]!.kill()
      return `${old}`
    })
    await sleep(6_000)
    sim.nodes[0]!.start()
    expect([await updated, seen]).toEqual(['undefined', ['old', undefined]])
    expect(await db.getEntry('k')).not.toHaveProperty('expiresAt')
  }))

it('a call does not build on a value that the one before it has expired', () =>
  inCluster(async (sim) => {
    const db = sim.connect()
    const calls = [db.update('k', append('a'), { expiresAt: 1 }), db.update('k', append('b'))]
    expect([await Promise.all(calls), await db.get('k')]).toEqual([['a', 'b'], 'b'])
  }))

it.each(['a transaction', 'a hook'])('a clear between an update and %s on its key holds up neither', (writer) =>
  inCluster(async (sim) => {
    const db = sim.connect()
    const session = db.session()
    // While a lock is held, updates run as transactions, and so they queue for their keys.
    await session.lock('name')
    db.hooks.prewrite.add(({ key }, batch) => key === 'j' && batch.add({ type: 'put', key: 'k', value: 'later' }))
    // The puts keep the rounds apart, so that the writer takes the key before the last of them.
    const first = [...'abcd'].flatMap((text) => [db.put('k', 'P'), db.update('k', append(text))])
    const cleared = db.clear({ prefix: 'k' })
    const later = writer === 'a hook' ? db.update('j', append('c')) : db.transaction((tx) => tx.put('k', 'later'))
    const ended = Promise.all([...first, cleared, later]).then(() => db.get('k'))
    expect(await Promise.race([ended, sleep(1_500, 'stalled')])).toBe('later')
    await session.close()
  }),
)

it('an update under a lost lock fails alone', () =>
  inCluster(async (sim) => {
    const db = sim.connect()
    const session = db.session()
    const lock = await session.lock('name')
    expect(await db.update('k', append('a'), { while: lock })).toBe('a')
    await lock.release()
    const calls = [
      db.update('k', append('b')),
      db.update('k', append('c'), { while: lock }),
      db.update('k', append('d')),
    ]
    expect(await Promise.all(calls.map(codeOf))).toEqual(['ab', 'LOCK_LOST', 'abd'])
    await session.close()
  }))
