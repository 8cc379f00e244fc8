// An application that starts before its cluster, in virtual time.
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { Cordillera } from '../index.js'
import { simulate } from '../simulate.js'

const OPTIONS = { seeds: '1', nodes: 3, ranges: 2, faults: [] }

const CALLS: ((db: Cordillera) => Promise<unknown>)[] = [
  (db) => db.get('k'),
  (db) => db.getMany(['k', 'l']),
  (db) => db.put('k', 'v'),
  (db) => db.sublevel('users').put('k', 'v'),
  (db) => db.batch(['0', 'z'].map((key) => ({ type: 'put', key, value: 'v' }))),
  (db) => db.add('n'),
  (db) => db.clear({ prefix: 'old' }),
  (db) => db.iterator().all(),
  (db) => db.sublevel('users').keys().all(),
  (db) => db.keyspaces(),
  (db) => db.approximateSize('a', 'z'),
  (db) => db.transaction(async (tx) => tx.put('t', `${await tx.get('t')}`)),
  (db) => db.session().put('alive', 'yes'),
]

it('calls name the addresses while the cluster is late, and everything works once it is up', () =>
  simulate(OPTIONS, async (sim) => {
    for (const node of sim.nodes) node.kill()
    const db = sim.connect()
    const users = db.sublevel('users')
    const watch = users.watch()
    const lock = db.session().lock('l')
    const failures = CALLS.map((call) => call(db).catch((error) => error))
    for (const [i, failure] of failures.entries()) {
      const message = expect.stringMatching(/^no cluster node answers at \S+, \S+, \S+: .+; .+; /)
      expect(await failure, `${CALLS[i]}`).toMatchObject({ code: 'UNAVAILABLE', message })
    }
    await sleep(60_000)
    const waiting = CALLS.map((call) => call(sim.connect({ keyspace: 'other' })))
    await sleep(5_000)
    for (const node of sim.nodes) node.start()
    await Promise.all([lock, watch.started, ...waiting])
    expect(await db.keys().all()).toEqual([])
    await users.put('ada', 'here')
    expect((await watch.next()).value).toMatchObject({ events: [{ key: 'ada' }] })
    await db.close()
  }))

it('a client of a cluster without a quorum opens, and says that the cluster is not ready', () =>
  simulate(OPTIONS, async (sim) => {
    for (const node of sim.nodes.slice(1)) node.kill()
    await sleep(5_000)
    const db = sim.connect()
    const message = expect.stringMatching(/^the cluster \(node 1 at .*\) is not ready: /)
    await expect(db.put('k', 'v')).rejects.toMatchObject({ code: 'UNAVAILABLE', message })
    sim.nodes[1]!.start()
    expect(await db.get('k')).toBeUndefined()
    await db.close()
  }))

it.each([
  ['opening', 100],
  ['open', 20_000],
])('close() does not wait for silent addresses while the database is %s', (status, afterMs) =>
  simulate(OPTIONS, async (sim) => {
    for (const node of sim.nodes) node.pause()
    const db = sim.connect()
    await sleep(afterMs)
    expect(db.status).toBe(status)
    const startedMs = performance.now()
    await db.close()
    expect(performance.now() - startedMs).toBeLessThan(50)
    for (const node of sim.nodes) node.resume()
  }),
)
