// Makes every call that takes a deadline or a signal while the cluster is frozen, in virtual time.
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { Cordillera } from '../index.js'
import { simulate } from '../simulate.js'

async function drain(items: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of items);
}

/** Resolves to the code of the failure, and to the time that it took in steps of 100 ms. */
async function failureOf(call: Promise<unknown>): Promise<[code: string, ms: number]> {
  const startedMs = performance.now()
  const code = await call.then(() => 'resolved').catch(({ code }) => code)
  return [code, 100 * Math.round((performance.now() - startedMs) / 100)]
}

const CALLS: ((db: Cordillera, options: { signal: AbortSignal }) => Promise<unknown>)[] = [
  (db, options) => db.get('k', options),
  (db, options) => db.getEntry('k', options),
  (db, options) => db.hasMany(['k', 'l'], options),
  (db, options) => db.put('k', 'v', options),
  (db, options) => db.batch([{ type: 'del', key: 'k' }], options),
  (db, options) => db.add('n', 1, options),
  (db, options) => db.touch('k', 1_000, options),
  (db, options) => db.update('k', () => 'v', options),
  (db, options) => db.clear(options),
  (db, options) => db.iterator(options).all(),
  (db, options) => db.sublevel('s').values(options).all(),
  (db, options) => drain(db.keys(options)),
  (db, options) => drain(db.entries(options)),
  (db, options) => db.count(options),
  (db, options) => db.keyspaces(options),
  (db, options) => db.approximateSize('a', 'z', options),
  (db, options) => db.transaction((tx) => tx.get('k'), options),
  (db, options) => drain(db.watch(options)),
  (db, options) => db.mirror(options),
  (db, options) => drain(db.observe('l', options)),
  (db, options) => db.session().lock('l', options),
]

it.each(['open', 'opening'])('signals and waits hold in an outage, on a database that is %s', (status) =>
  simulate({ seeds: '1', nodes: 1, ranges: 1, faults: [] }, async (sim) => {
    const first = sim.connect()
    await first.put('k', 'v')
    sim.nodes[0]!.pause()
    const db = status === 'open' ? first : sim.connect()
    const aborted = CALLS.map((call) => failureOf(call(db, { signal: AbortSignal.timeout(300) })))
    const waited = [0, 3_000].map((wait) => failureOf(db.session().lock('l', { wait })))
    for (const [i, failure] of aborted.entries()) {
      expect(await failure, `${CALLS[i]}`).toEqual([expect.stringMatching(/ABORTED|OUTCOME_UNKNOWN/), 300])
    }
    expect(await Promise.all(waited)).toEqual([
      ['UNAVAILABLE', 2_000],
      ['UNAVAILABLE', 4_000],
    ])
    sim.nodes[0]!.resume()
    await sleep(5_000)
    // The calls that gave up have left the queue.
    await db.session().lock('l', { wait: 0 })
    await db.close()
  }),
)
