// Aborts calls and lets them time out while the cluster is down or frozen, in virtual time.
import { getEventListeners } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it } from 'vitest'
import type { Cordillera } from '../index.js'
import { type Simulation, simulate } from '../simulate.js'
import { IN_FLIGHT_LIMITS } from './backend.js'

type Options = { signal?: AbortSignal }
type Call = (db: Cordillera, options: Options) => Promise<unknown>

const put = (key: string) => ({ type: 'put', key, value: 'new' }) as const

const WRITES: Call[] = [
  (db, options) => db.put('a', 'new', options),
  (db, options) => db.del('a', options),
  (db, options) => db.put('a', 'new', { idempotencyKey: 'once', ...options }),
  (db, options) => db.sublevel('s').put('a', 'new', options),
  (db, options) => db.add('n', 1, options),
  (db, options) => db.touch('a', 1, options),
  (db, options) => db.update('a', () => 'new', options),
  (db, options) => db.batch([put('a'), put('z')], options),
  (db, options) => db.batch().put('a', 'new').write(options),
  (db, options) => db.clear(options),
  (db, options) => db.sublevel('s').clear(options),
  (db, options) => db.transaction((tx) => tx.put('a', 'new'), options),
]

const READS: Call[] = [
  (db, options) => db.get('a', options),
  (db, options) => db.get('a', { maxStalenessMs: 1_000, ...options }),
  (db, options) => db.get('a', { snapshot: db.snapshot(), ...options }),
  (db, options) => db.getMany(['a', 'z'], options),
  (db, options) => db.iterator(options).all(),
  (db, options) => db.sublevel('s').keys(options).next(),
  (db, options) => db.sublevel('s').count(options),
  (db, options) => db.count({ snapshot: db.snapshot(), ...options }),
  (db, options) => db.transaction((tx) => tx.count(), options),
  (db, options) => db.keyspaces(options),
  (db, options) => db.approximateSize('a', 'z', options),
  (db, options) => db.transaction((tx) => tx.getMany(['a', 'z']), options),
]

const soon = (): Options => ({ signal: AbortSignal.timeout(200) })

/** Resolves to the code of the failure, and to the whole seconds that it took. */
async function outcomeOf(call: Promise<unknown>): Promise<[code: string, seconds: number]> {
  const startedMs = performance.now()
  const code = await call.then(() => 'resolved').catch(({ code }) => code)
  return [code, Math.floor((performance.now() - startedMs) / 1_000)]
}

function inCluster(nodes: number, scenario: (db: Cordillera, sim: Simulation) => Promise<void>) {
  return simulate({ seeds: '1', nodes, ranges: 1, faults: [] }, async (sim) => {
    const db = sim.connect()
    await db.presplit(['m'])
    await db.batch(['a', 'z', '!s!a'].map((key) => ({ type: 'put', key, value: 'old' })))
    await scenario(db, sim)
  })
}

/** Returns once the client knows that its connections are closed. */
async function killAll({ nodes }: Simulation): Promise<void> {
  for (const node of nodes) node.kill()
  await sleep(1_000)
}

async function expectUnchanged(db: Cordillera): Promise<void> {
  // A forgotten write would be retried for this long.
  await sleep(30_000)
  expect(await db.iterator().all()).toEqual(['!s!a', 'a', 'z'].map((key) => [key, 'old']))
}

it.each(['alone', 'behind a read'])('a write that is aborted in an outage is never sent (%s)', (how) =>
  inCluster(1, async (db, sim) => {
    await killAll(sim)
    const read = how === 'alone' ? undefined : db.getMany(['!', '~'])
    for (const write of WRITES) expect(await outcomeOf(write(db, soon())), `${write}`).toEqual(['LEVEL_ABORTED', 0])
    sim.nodes[0]!.start()
    await read
    await expectUnchanged(db)
  }),
)

it('a write that is aborted in the turn of its call is never sent', () =>
  inCluster(1, async (db, sim) => {
    for (const client of [db, sim.nodes[0]!.open()]) {
      await client.open()
      for (const write of WRITES) {
        const controller = new AbortController()
        const written = write(client, { signal: controller.signal })
        controller.abort()
        expect(await outcomeOf(written), `${write}`).toEqual(['LEVEL_ABORTED', 0])
      }
    }
    await expectUnchanged(db)
  }))

it('a write that was sent has an unknown outcome at once, and is not sent again', () =>
  inCluster(1, async (db, sim) => {
    sim.nodes[0]!.pause()
    const outcomes = [db.put('a', 'new', soon()), db.add('z', 1, soon())].map(outcomeOf)
    for (const outcome of outcomes) expect(await outcome).toEqual(['OUTCOME_UNKNOWN', 0])
    sim.nodes[0]!.kill()
    sim.nodes[0]!.start()
    await expectUnchanged(db)
  }))

it('a batch that is aborted while it locks its keys writes nothing, and frees them', () =>
  inCluster(1, async (db, sim) => {
    sim.nodes[0]!.pause()
    expect(await outcomeOf(db.batch([put('a'), put('z')], soon()))).toEqual(['LEVEL_ABORTED', 0])
    sim.nodes[0]!.resume()
    await expectUnchanged(db)
    expect(await outcomeOf(db.batch([put('a'), put('z')]))).toEqual(['resolved', 0])
  }))

it.each<[string, number, Call]>([
  ['room in the limiter', IN_FLIGHT_LIMITS.operationsMax, (db, options) => db.transaction(() => {}, options)],
  ['a read of their key', 1, (db) => db.get('a')],
])('aborted writes that waited for %s free their values during the outage', (_, length, block) =>
  inCluster(1, async (db, sim) => {
    setFlagsFromString('--expose-gc')
    const gc = runInNewContext('gc')
    const heldMib = (): number => {
      // The second collection waits until the first has freed its buffers.
      gc()
      gc()
      return process.memoryUsage().arrayBuffers / 2 ** 20
    }
    await killAll(sim)
    const options = soon()
    const earlier = Array.from({ length }, () => outcomeOf(block(db, options)))
    await sleep(1_000)
    const beforeMib = heldMib()
    const value = 'x'.repeat(2 ** 20)
    for (let i = 0; i < 10; i++) {
      const writes = [db.put('a', value, soon()), db.batch([{ type: 'put', key: 'a', value }], soon())]
      for (const outcome of writes.map(outcomeOf)) expect(await outcome).toEqual(['LEVEL_ABORTED', 0])
    }
    await sleep(1_000)
    expect(heldMib() - beforeMib).toBeLessThan(5)
    sim.nodes[0]!.start()
    await Promise.all(earlier)
  }),
)

it('aborted calls do not hold back close()', () =>
  inCluster(1, async (db, sim) => {
    await killAll(sim)
    const outcomes = [...READS, ...WRITES].map((call) => outcomeOf(call(db, soon())))
    for (const outcome of outcomes) expect(await outcome).toEqual(['LEVEL_ABORTED', 0])
    // Nobody reads from these.
    db.iterator()
    db.snapshot()
    expect(await outcomeOf(db.close())).toEqual(['resolved', 0])
  }))

it.each<Call>([(tx, options) => tx.get('a', options), (tx, options) => tx.iterator(options).all()])(
  'a read in a transaction ends with its own signal or that of the transaction (%#)',
  (read) =>
    inCluster(1, async (db, sim) => {
      const signals = () => [soon(), { signal: new AbortController().signal }]
      const outcomes = [[soon(), {}], signals(), signals().reverse()].map(([ofRead, ofTransaction]) =>
        outcomeOf(db.transaction((tx) => sleep(100).then(() => read(tx, ofRead!)), ofTransaction)),
      )
      await sleep(90)
      sim.nodes[0]!.pause()
      for (const outcome of outcomes) expect(await outcome).toEqual(['LEVEL_ABORTED', 0])
      expect(await outcomeOf(db.close())).toEqual(['resolved', 0])
      sim.nodes[0]!.resume()
    }),
)

it('calls that share a signal add one listener to it, and the last one removes it', () =>
  inCluster(1, async (db, sim) => {
    const controller = new AbortController()
    const { signal } = controller
    const start = () => [...READS, ...WRITES].map((call) => outcomeOf(call(db, { signal })))
    await db.get('a', { signal })
    expect(getEventListeners(signal, 'abort')).toHaveLength(0)
    await killAll(sim)
    const outcomes = [...start(), outcomeOf(db.watch({ signal }).next())]
    await sleep(100)
    expect(getEventListeners(signal, 'abort')).toHaveLength(1)
    controller.abort()
    for (const outcome of outcomes) expect(await outcome).toEqual(['LEVEL_ABORTED', 0])
    sim.nodes[0]!.start()
  }))

it('the events of a call with a signal are the same as without one', () =>
  inCluster(1, async (db) => {
    const sublevel = db.sublevel('s')
    const events: unknown[] = []
    for (const name of ['write', 'clear']) {
      db.on(name, (what) => events.push(what))
      sublevel.on(name, (what) => events.push(what))
    }
    const eventsWith = async (options: Options) => {
      await sublevel.put('a', 'new', options)
      await sublevel.batch([put('a')], options)
      await sublevel.clear(options)
      return events.splice(0)
    }
    expect(await eventsWith({ signal: new AbortController().signal })).toEqual(await eventsWith({}))
  }))

it('an aborted read does not hold back a write', () =>
  inCluster(1, async (db, sim) => {
    sim.nodes[0]!.pause()
    // An explicit snapshot outlives its read, so later writes must still wait for it.
    const reads = READS.filter((read) => !`${read}`.includes('snapshot'))
    await Promise.allSettled(reads.map((read) => read(db, soon())))
    // Only a write that was sent has an unknown outcome.
    expect(await outcomeOf(db.put('a', 'new', soon()))).toEqual(['OUTCOME_UNKNOWN', 0])
    sim.nodes[0]!.resume()
  }))

it('in an outage, every call fails 30 s after it was made, whatever it waited for', () =>
  inCluster(1, async (db, sim) => {
    await killAll(sim)
    const large = Array.from({ length: 50_000 }, (_, i) => put(`large/${i}`))
    const calls = [...READS, ...WRITES, ...READS, ...WRITES].map((call) => call(db, {}))
    calls.push(db.batch(large), db.batch(large))
    // Three times as many as may be in flight.
    for (let i = 0; i < 12_000; i++) calls.push(db.put(`k${i}`, 'new'))
    const outcomes = await Promise.all(calls.map(outcomeOf))
    expect(new Set(outcomes.map(String))).toEqual(new Set(['UNAVAILABLE,30']))
    sim.nodes[0]!.start()
  }))

it('a queue that keeps moving may take longer than 30 s', () =>
  inCluster(1, async (db, sim) => {
    sim.nodes[0]!.slowDisk(1_500)
    const puts = Array.from({ length: 16_000 }, (_, i) => db.put(`k${i}`, 'new'))
    const [code, seconds] = await outcomeOf(Promise.all([...puts, db.get('a'), db.put('a', 'new')]))
    expect(code).toBe('resolved')
    expect(seconds).toBeGreaterThan(30)
  }))

it('a queue of writes whose conditions fail is moving too', () =>
  inCluster(1, async (db, sim) => {
    sim.nodes[0]!.slowDisk(1_500)
    const puts = Array.from({ length: 16_000 }, (_, i) => outcomeOf(db.put(`k${i}`, 'new', { ifVersion: 1 })))
    const outcomes = await Promise.all(puts)
    expect(new Set(outcomes.map(([code]) => code))).toEqual(new Set(['VERSION_MISMATCH']))
    expect(outcomes.at(-1)![1]).toBeGreaterThan(30)
  }))

it.each(['put', 'get'] as const)('a client whose every %s has a short timeout gets past a frozen leader', (method) =>
  inCluster(3, async (db, sim) => {
    for (const node of sim.nodes) {
      node.pause()
      const startedMs = performance.now()
      const call = () => (method === 'get' ? db.get('a', soon()) : db.put('a', 'new', soon()))
      while ((await outcomeOf(call()))[0] !== 'resolved') expect(performance.now() - startedMs).toBeLessThan(5_000)
      node.resume()
      await sleep(5_000)
    }
  }),
)
