import { Buffer } from 'node:buffer'
import { type Key, Protocol, promised, sleep } from '@cordillera/base'
import type { Mutation } from '@cordillera/ranges'
import { runTransaction, type TransactionChange, type TransactionView } from '@cordillera/router'
import type { SimulatedClusterOptions } from '@cordillera/simulator'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { connect, get, PREFIX, put, seenOf, transactionHost } from '../workloads/requests.js'
import type { Caller } from '../workloads/workload.js'

/** Each lies in a range of its own. */
const [LEFT, MIDDLE, RIGHT] = ['1', 'e', 'u'].map((key) => PREFIX + key) as [Key, Key, Key]
/** The default of a database. */
const TIMEOUT_MS = 10_000
const CALLERS = 24
const LOAD_MS = 1_500
/** Short enough that a counter in several ranges nearly always has intents. */
const THINK_MS = 50
const NEWCOMER_EVERY_MS = 100

/** Only in the last layout do intents outlast their log entry, so that a rival must queue. */
const LAYOUTS = {
  'everything in one range': { events: LEFT, counters: [LEFT, `${LEFT}b`], roundsMax: 5 },
  'the counters in one range': { events: MIDDLE, counters: [LEFT, `${LEFT}b`], roundsMax: 5 },
  'the counters in two ranges': { events: MIDDLE, counters: [LEFT, RIGHT], roundsMax: 1 },
}

let cluster: SimulatedCluster
/** One node and three clients. */
let gateways: Caller[]

async function start(options: Partial<SimulatedClusterOptions> = {}): Promise<void> {
  cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, ranges: 3, ...options })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const clients = await settle(Promise.all([1, 2, 3].map((i) => connect(cluster, `client-${i}:1`))))
  gateways = [cluster.nodes()[0]!, ...clients]
}

beforeEach(() => start())

afterEach(() => expect([...cluster.failures, ...cluster.checker.violations]).toEqual([]))

const settle = <T>(promise: Promise<T>): Promise<T> => cluster.settle(promise, LOAD_MS + 3 * TIMEOUT_MS)
const deadlineMs = (): number => cluster.clock.now() + TIMEOUT_MS
const countOf = async (key: Key): Promise<number> => Number((await settle(get(gateways[0]!, key, deadlineMs()))).value)

function transact(gateway: Caller, act: (view: TransactionView) => Promise<void>): Promise<void> {
  const untilMs = deadlineMs()
  const host = transactionHost(gateway, cluster.clock, untilMs)
  const commit = (change: TransactionChange) => gateway.router.transactions.commit(change, untilMs)
  return runTransaction({ ...host, commit }, 'serializable', act)
}

/** Other ways to write the busy key. Each raises it by one, except for the puts. */
const RIVALS = {
  put: (gateway: Caller) => put(gateway, LEFT, '0', deadlineMs(), {}),
  add: ({ router }: Caller) => promised((done) => router.modify(LEFT, { step: 'add', by: 1 }, deadlineMs(), done)),
  'put both': ({ router }: Caller) =>
    router.transactions.write(
      [LEFT, `${LEFT}b`].map((key) => ({ kind: 'put', key, value: Buffer.from('0') })),
      deadlineMs(),
    ),
  'read and write': (gateway: Caller) =>
    transact(gateway, async (view) =>
      view.write(LEFT, Buffer.from(`${Number(seenOf(await view.get(LEFT)).value) + 1}`)),
    ),
}

interface Call {
  readonly name: string
  readonly startMs: number
  endMs: number
}

/** Runs steady callers, a stream of newcomers, and the rivals. Any failure rejects. */
async function runLoad(
  meter: (gateway: Caller, id: number) => Promise<unknown>,
  rivals: (keyof typeof RIVALS)[],
  load = { callers: CALLERS, thinkMs: THINK_MS },
) {
  const { clock } = cluster
  const endMs = clock.now() + LOAD_MS
  const calls: Call[] = []
  const once = async (name: string, act: typeof meter, i: number): Promise<void> => {
    const call = { name, startMs: clock.now(), endMs: 0 }
    await act(gateways[i % gateways.length]!, calls.push(call))
    call.endMs = clock.now()
  }
  const callers = Array.from({ length: load.callers }, async (_, i) => {
    while (clock.now() < endMs) await once('meter', meter, i).then(() => sleep(clock, load.thinkMs))
  })
  const newcomers = Array.from({ length: LOAD_MS / NEWCOMER_EVERY_MS }, (_, i) =>
    sleep(clock, i * NEWCOMER_EVERY_MS).then(() => once('meter', meter, i)),
  )
  const others = rivals.map(async (name) => {
    for (let i = 0; clock.now() < endMs; i++) await once(name, RIVALS[name], i).then(() => sleep(clock, 50))
  })
  await settle(Promise.all([...callers, ...newcomers, ...others]))
  return calls
}

/** No call waits as long as the load lasts, and only a few rounds of later calls end before it. */
function expectFair(calls: readonly Call[], roundsMax: number): void {
  const overtakersOf = (call: Call): Call[] =>
    calls.filter((one) => one.startMs > call.startMs && one.endMs < call.endMs)
  expect(Math.max(...calls.map(({ startMs, endMs }) => endMs - startMs))).toBeLessThan(LOAD_MS)
  expect(Math.max(...calls.map((call) => overtakersOf(call).length))).toBeLessThan(roundsMax * CALLERS)
}

describe.for(Object.keys(LAYOUTS) as (keyof typeof LAYOUTS)[])('with %s', (layout) => {
  const { events, counters, roundsMax } = LAYOUTS[layout]
  /** Half of the calls name the counters in the opposite order. */
  const countersOf = (id: number): Key[] => (id % 2 === 0 ? counters : [...counters].reverse())

  function batch({ router }: Caller, id: number): Promise<unknown> {
    const event: Mutation = {
      kind: 'put',
      key: `${events}/${id}`,
      value: Buffer.from('event'),
      guard: { ifVersion: 0 },
    }
    const additions = countersOf(id).map((key): Mutation => ({ kind: 'add', key, by: 1 }))
    return router.transactions.write([event, ...additions], deadlineMs())
  }

  async function transaction(gateway: Caller, id: number): Promise<void> {
    let attempts = 0
    await transact(gateway, async (view) => {
      attempts++
      if ((await view.get(`${events}/${id}`)) !== undefined) return
      view.write(`${events}/${id}`, Buffer.from('event'))
      for (const key of countersOf(id)) view.write(key, { by: 1 })
    })
    expect(attempts).toBe(1)
  }

  it('batches wait in order, beside plain puts', async () => {
    const calls = await runLoad(batch, ['put'])
    expectFair(calls, roundsMax)
    expect(await countOf(counters[1]!)).toBe(calls.filter(({ name }) => name === 'meter').length)
  })

  it('batches and transactions run once, beside plain adds and a transaction that reads', async () => {
    const meter = (gateway: Caller, id: number) => (id % 3 === 0 ? transaction : batch)(gateway, id)
    const calls = await runLoad(meter, ['add', 'read and write'])
    expectFair(calls, roundsMax)
    expect(await countOf(LEFT)).toBe(calls.length)
  })
})

it.for([true, false])(
  'a transaction that reads one of its two counters does not deadlock (sharing: %s)',
  async (mayShare) => {
    if (!mayShare) await start({ oldRelease: { name: '0.2.0', newest: Protocol.addInBatches } })
    const { clock } = cluster
    const endMs = clock.now() + LOAD_MS
    const tookMs: number[] = []
    const callers = Array.from({ length: 12 }, async (_, i) => {
      const gateway = gateways[i % 3]!
      for (let round = i, startMs = clock.now(); startMs < endMs; round++, startMs = clock.now()) {
        const keys = [`${LEFT}/${round % 2}`, `${RIGHT}/${(round + (i >> 2)) % 4}`]
        const adds = keys.map((key): Mutation => ({ kind: 'add', key, by: 1 }))
        if (i % 2 === 1) await gateway.router.transactions.write(adds, deadlineMs())
        else
          await transact(gateway, async (view) => {
            await view.get(keys[1]!)
            for (const key of keys) view.write(key, { by: 1 })
          })
        tookMs.push(clock.now() - startMs)
      }
    })
    await settle(Promise.all(callers))
    // Each deadlock lasts until a reservation lapses or a lock step gives up.
    expect(Math.max(...tookMs)).toBeLessThan(2_000)
  },
)

describe('a batch that locks a shared key before its counter', () => {
  const add = (key: Key): Mutation => ({ kind: 'add', key, by: 1 })
  const reset = (key: Key): Mutation => ({ kind: 'put', key, value: Buffer.from('0') })
  const batchOf =
    (...mutations: Mutation[]) =>
    ({ router }: Caller) =>
      router.transactions.write(mutations, deadlineMs())
  const rivals = {
    'its mirror image': batchOf(reset(LEFT), add(RIGHT)),
    'a batch that adds to both': batchOf(add(LEFT), add(RIGHT)),
    'a batch that puts both': batchOf(reset(LEFT), reset(RIGHT)),
    'a transaction that reads both': (gateway: Caller) =>
      transact(gateway, async (view) => {
        for (const key of [LEFT, RIGHT]) await view.get(key).then(() => view.write(key, Buffer.from('0')))
      }),
  }

  it.for(Object.entries(rivals))('does not deadlock with %s', async ([_, rival]) => {
    const { clock } = cluster
    const own = batchOf(reset(RIGHT), add(LEFT))
    await settle(own(gateways[0]!))
    const endMs = clock.now() + LOAD_MS
    const tookMs: number[] = []
    const callers = [own, rival, own, rival, own, own].map(async (act, i) => {
      for (let startMs = clock.now(); startMs < endMs; startMs = clock.now()) {
        await act(gateways[i % gateways.length]!)
        tookMs.push(clock.now() - startMs)
      }
    })
    await settle(Promise.all(callers))
    // A deadlock ends only when a lock step gives up, which takes at least a second.
    expect(Math.max(...tookMs)).toBeLessThan(1_000)
  })
})

it('batches that create a later key without a condition do not take turns', async () => {
  const meter = ({ router }: Caller, id: number) => {
    const event: Mutation = { kind: 'put', key: `${MIDDLE}/${id}`, value: Buffer.from('event') }
    return router.transactions.write([event, { kind: 'add', key: LEFT, by: 1 }], deadlineMs())
  }
  // In turns, each caller would get about three calls through.
  expect((await runLoad(meter, [])).length).toBeGreaterThan(8 * CALLERS)
})

it.for([undefined, 60_000])('crossed counters with the time to live %s share their keys', async (ttlMs) => {
  const meter = ({ router }: Caller, id: number) => {
    const [from, to] = id % 2 === 0 ? [LEFT, RIGHT] : [RIGHT, LEFT]
    const take: Mutation = { kind: 'add', key: from, by: -1, min: -1_000, ttlMs }
    return router.transactions.write([take, { kind: 'add', key: to, by: 1, ttlMs }], deadlineMs())
  }
  const calls = await runLoad(meter, [])
  expect(calls.length).toBeGreaterThan(8 * CALLERS)
  expect(Math.max(...calls.map(({ startMs, endMs }) => endMs - startMs))).toBeLessThan(1_000)
  expect((await countOf(LEFT)) + (await countOf(RIGHT))).toBe(0)
})

it('a batch gets two busy counters alone, although they are never free at the same time', async () => {
  const meter = ({ router }: Caller, id: number) => {
    const keys = [id % 2 === 0 ? LEFT : `${LEFT}b`, RIGHT]
    return router.transactions.write(
      keys.map((key) => ({ kind: 'add', key, by: 1 })),
      deadlineMs(),
    )
  }
  const calls = await runLoad(meter, ['put both'], { callers: 64, thinkMs: 0 })
  const resets = calls.filter(({ name }) => name === 'put both')
  expect(Math.max(...resets.map(({ startMs, endMs }) => endMs - startMs))).toBeLessThan(LOAD_MS / 3)
})

it('additions that cannot share yet keep their order in a queue that takes seconds', async () => {
  await start({ oldRelease: { name: '0.2.0', newest: Protocol.addInBatches } })
  const meter = ({ router }: Caller) =>
    router.transactions.write(
      [LEFT, RIGHT].map((key) => ({ kind: 'add', key, by: 1 })),
      deadlineMs(),
    )
  const calls = await runLoad(meter, [], { callers: 80, thinkMs: 0 })
  expect(Math.max(...calls.map(({ startMs, endMs }) => endMs - startMs))).toBeLessThan(3_000)
  expect([await countOf(LEFT), await countOf(RIGHT)]).toEqual([calls.length, calls.length])
})
