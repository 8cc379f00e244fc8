import { Buffer } from 'node:buffer'
import { Cancellation, type Clock, type Key, keyAfter, RESERVATION_MS_MAX, silentLogger, sleep } from '@cordillera/base'
import { ClusterClient, type CordilleraNode } from '@cordillera/node'
import { PREFIXED_KEY_BYTES_MAX } from '@cordillera/ranges'
import { type Isolation, runTransaction, type TransactionHost, type TransactionView } from '@cordillera/router'
import { ProcessClock, VirtualTransport } from '@cordillera/simulator'
import { beforeEach, expect, it, vi } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

vi.setConfig({ testTimeout: 120_000 })

type Gateway = Pick<CordilleraNode | ClusterClient, 'router' | 'snapshots'>

/** In different ranges. */
const [LEFT, RIGHT] = ['default\x001', 'default\x00u']
const TIMEOUT_MS = 30_000

let cluster: SimulatedCluster
let clock: Clock
let node: Gateway
beforeEach(async () => {
  cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, ranges: 2 })
  clock = cluster.clock
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), TIMEOUT_MS)).toBe(true)
  node = cluster.machines[0]!.node!
})

async function connectFromAfar(address = 'client:1', delayMs = 30): Promise<{ client: Gateway; kill(): void }> {
  const [own, host] = [new ProcessClock(cluster.clock), cluster.network.host(address)]
  host.powerOn()
  for (const machine of cluster.machines) cluster.network.slow(address, machine.address, delayMs)
  const transport = new VirtualTransport({ host, clock: own })
  const platform = { clock: own, random: cluster.fork(), logger: silentLogger, transport }
  const client = await until(ClusterClient.connect([cluster.machines[0]!.address], TIMEOUT_MS, platform))
  const kill = (): void => {
    own.kill()
    host.killProcess()
  }
  return { client, kill }
}

function until<T>(promise: Promise<T>): Promise<T> {
  return cluster.settle(promise, TIMEOUT_MS)
}

function transact<T>(
  { router, snapshots }: Gateway,
  act: (view: TransactionView) => Promise<T>,
  isolation: Isolation = 'snapshot',
): Promise<T> {
  const host: TransactionHost = {
    now: () => clock.now(),
    backOff: (tries, sinceMs) => router.transactions.backOff(tries, sinceMs),
    newLockWaiter: () => router.lockQueues.newLockWaiter(),
    reserve: (plan) => router.reserver.reserve(plan),
    get: (key, at) => router.getAt(key, at, clock.now() + TIMEOUT_MS),
    scan: (plan) => router.scan(plan, clock.now() + TIMEOUT_MS),
    commit: (change) => router.transactions.commit(change, clock.now() + TIMEOUT_MS),
    openSnapshot: () =>
      new Promise((resolve, reject) => {
        snapshots.open(0, clock.now() + TIMEOUT_MS, (error, version) =>
          error ? reject(error) : resolve({ version, close: () => snapshots.close(version, false) }),
        )
      }),
  }
  return runTransaction(host, isolation, act)
}

/** Resolves to the last key's new count. */
function increment(gateway: Gateway, keys: readonly Key[], thinkMs = 0): Promise<number> {
  return transact(gateway, async (view) => {
    let count = 0
    for (const key of keys) {
      count = 1 + Number(Buffer.from((await view.get(key))?.value ?? []).toString())
      view.write(key, Buffer.from(String(count)))
    }
    if (thinkMs > 0) await sleep(clock, thinkMs)
    return count
  })
}

function put({ router }: Gateway, key: Key): Promise<unknown> {
  return new Promise((resolve, reject) => {
    router.put(key, Buffer.from('0'), clock.now() + TIMEOUT_MS, (error) => (error ? reject(error) : resolve(0)))
  })
}

/** Runs `loser` three times while two loops repeat `rival`. Returns the number of all successes. */
async function race(loser: () => Promise<unknown>, rival: () => Promise<unknown>): Promise<number> {
  let [isOver, successes] = [false, 0]
  const repeat = async (): Promise<void> => {
    for (; !isOver; successes++) await rival()
  }
  const lose = async (): Promise<void> => {
    for (let i = 0; i < 3; i++, successes++) await loser()
    isOver = true
  }
  await until(Promise.all([lose(), repeat(), repeat()]))
  expect(successes).toBeGreaterThan(20)
  return successes
}

it.for([[[LEFT]], [[LEFT, RIGHT]]])('a distant client commits against a busy node (%j)', async ([keys]) => {
  const { client } = await connectFromAfar()
  const successes = await race(
    () => increment(client, keys!),
    () => increment(node, keys!),
  )
  expect(await until(increment(node, keys!))).toBe(successes + 1)
})

it('a slow transaction commits against fast ones of the same node', async () => {
  const successes = await race(
    () => increment(node, [LEFT], 100),
    () => increment(node, [LEFT]),
  )
  expect(await until(increment(node, [LEFT]))).toBe(successes + 1)
})

it('a slow transaction commits against plain puts', async () => {
  await race(
    () => increment(node, [LEFT], 100),
    () => put(node, LEFT),
  )
})

it('a slow transaction commits against plain batches over two ranges', async () => {
  const mutations = [LEFT, RIGHT].map((key) => ({ kind: 'put' as const, key, value: Buffer.from('0') }))
  await race(
    () => increment(node, [LEFT, RIGHT], 100),
    () => node.router.transactions.write(mutations, clock.now() + TIMEOUT_MS),
  )
})

it('a serializable scan commits against inserts into its span', async () => {
  // This bound is longer than any key.
  const start = keyAfter(RIGHT.padEnd(PREFIXED_KEY_BYTES_MAX, '!'))
  const plan = { start, end: `${RIGHT}~`, reverse: false, limit: 10_000, bytesMax: 1 << 20, values: false }
  const count = async (view: TransactionView): Promise<void> => {
    view.write(LEFT, Buffer.from(String((await view.scan(plan)).entries.length)))
    await sleep(clock, 50)
  }
  let inserts = 0
  await race(
    () => transact(node, count, 'serializable'),
    () => put(node, `${RIGHT}${inserts++}`),
  )
})

it.for([[[LEFT]], [[LEFT, RIGHT]]])('a transaction that meets a reservation joins the queue (%j)', async ([keys]) => {
  const change = { at: 1, mutations: [{ kind: 'delete' as const, key: LEFT }], reads: [] }
  const { reserver } = cluster.machines[1]!.node!.router
  await until(increment(cluster.machines[1]!.node!, keys!))
  await until(reserver.reserve({ change, holdMs: 1_000 }))
  let attempts = 0
  const write = async (view: TransactionView): Promise<void> => {
    attempts++
    for (const key of keys!) view.write(key, Buffer.from('0'))
  }
  await until(transact(node, write))
  expect(attempts).toBe(2)
})

it('a dead client blocks only its reserved keys, and only until the reservation ends', async () => {
  const { client, kill } = await connectFromAfar()
  await until(increment(client, [LEFT]))
  const change = { at: 1, mutations: [{ kind: 'delete' as const, key: LEFT }], reads: [] }
  await until(client.router.reserver.reserve({ change, holdMs: 60_000 }))
  kill()
  const diedMs = clock.now()
  const waitedMs = (write: Promise<unknown>): Promise<number> => write.then(() => clock.now() - diedMs)
  const writes = [put(node, keyAfter(LEFT)), put(node, LEFT), increment(node, [LEFT])]
  const [beside, ...blocked] = await until(Promise.all(writes.map(waitedMs)))
  expect(beside).toBeLessThan(RESERVATION_MS_MAX / 2)
  expect(Math.min(...blocked)).toBeGreaterThan(RESERVATION_MS_MAX / 2)
  expect(Math.max(...blocked)).toBeLessThan(RESERVATION_MS_MAX + 500)
})

function all<T>(count: number, start: (i: number) => Promise<T>): Promise<PromiseSettledResult<T>[]> {
  return cluster.settle(Promise.allSettled(Array.from({ length: count }, (_, i) => start(i))), 10 * TIMEOUT_MS)
}

const failuresOf = (outcomes: PromiseSettledResult<unknown>[]): unknown[] =>
  outcomes.flatMap((outcome) => (outcome.status === 'rejected' ? [outcome.reason.code] : []))

it('a long queue of one router fails no transaction, and runs each twice', async () => {
  let attempts = 0
  const append = async (view: TransactionView): Promise<void> => {
    const count = Number(Buffer.from((await view.get(LEFT))?.value ?? []).toString())
    view.write(LEFT, Buffer.from(String(count + 1)))
    view.write(`${LEFT} ${attempts++}`, Buffer.from('another key in each attempt'))
    await sleep(clock, 300)
  }
  expect(failuresOf(await all(50, () => transact(node, append)))).toEqual([])
  expect([attempts, await until(increment(node, [LEFT]))]).toEqual([99, 51])
})

it.for([1_000, 3_000, 7_000])('a queue of functions that take %i ms fails no transaction', async (thinkMs) => {
  const outcomes = await all(20, () => increment(node, [LEFT], thinkMs))
  expect([failuresOf(outcomes), await until(increment(node, [LEFT]))]).toEqual([[], 21])
})

it('a slow holder that loses to other writers lets its queue go first', async () => {
  let quick: Promise<number> | undefined
  let attempts = 0
  const slow = async (view: TransactionView): Promise<void> => {
    if (++attempts === 2) quick = increment(node, [LEFT]).then(() => attempts)
    view.write(LEFT, Buffer.from('0'))
    await sleep(clock, 3_000)
    if (attempts < 4) await put(node, LEFT)
  }
  await until(transact(node, slow))
  expect(await until(quick!)).toBe(2)
})

it('large transactions queue for a busy key that they write last', async () => {
  let attempts = 0
  const outcomes = await all(5, (i) =>
    transact(node, async (view) => {
      attempts++
      for (let row = 0; row < 70; row++) view.write(`${LEFT} ${i} ${row}`, Buffer.from('row'))
      view.write(LEFT, Buffer.from('total'))
      await sleep(clock, 100)
    }),
  )
  expect([failuresOf(outcomes), attempts]).toEqual([[], 9])
})

it('functions that throw while others wait do not fail the others', async () => {
  const outcomes = await all(60, (i) => {
    let attempts = 0
    return transact(node, async (view) => {
      view.write(LEFT, Buffer.from('0'))
      await sleep(clock, 1_000)
      if (++attempts > 1 && i % 20 > 0) throw Object.assign(new Error('sold out'), { code: 'SOLD_OUT' })
    })
  })
  expect(new Set(failuresOf(outcomes))).toEqual(new Set(['SOLD_OUT']))
})

it('a queue of serializable scans that each insert a key fails no transaction', async () => {
  const plan = { start: RIGHT, end: `${RIGHT}~`, reverse: false, limit: 10_000, bytesMax: 1 << 20, values: false }
  const insert = (i: number) => async (view: TransactionView) => {
    const { entries } = await view.scan(plan)
    await sleep(clock, 500)
    view.write(`${RIGHT}${i}`, Buffer.from('0'))
    return entries.length
  }
  const outcomes = await all(40, (i) => transact(node, insert(i), 'serializable'))
  expect(failuresOf(outcomes)).toEqual([])
})

const CALLERS = 200
const SEATS = 10
const ROW = Buffer.from('0')
const spanOf = (start: Key, end: Key) => ({
  start,
  end,
  reverse: false,
  limit: 1_000,
  bytesMax: 1 << 20,
  values: false,
})
const keysIn = async (view: TransactionView, start: Key, end: Key): Promise<Key[]> =>
  (await view.scan(spanOf(start, end))).entries.map(({ key }) => key)

interface SpanRule {
  /** The rows under the prefix before the burst. */
  readonly rows: number
  /** Checks the rule and writes. Returns false if the rule forbids the write. */
  act(view: TransactionView, prefix: Key, caller: number): Promise<boolean>
  readonly winners: number
}

async function insertIfFree(view: TransactionView, start: Key, end: Key, key: Key, seats = SEATS): Promise<boolean> {
  if ((await keysIn(view, start, end)).length >= seats) return false
  view.write(key, ROW)
  return true
}

const SPAN_RULES: Record<string, SpanRule> = {
  'the last ten seats': {
    rows: 0,
    act: (view, prefix, caller) => insertIfFree(view, `${prefix}/`, `${prefix}0`, `${prefix}/user${caller}`),
    winners: SEATS,
  },
  'a sliding window': {
    rows: 0,
    act: (view, prefix, caller) =>
      insertIfFree(view, `${prefix}/${1_000 + caller}`, `${prefix}/~`, `${prefix}/${2_000 + caller}`),
    winners: SEATS,
  },
  'a window whose end slides too': {
    rows: 0,
    act: (view, prefix, caller) =>
      insertIfFree(view, `${prefix}/${1_900 + caller}`, `${prefix}/${7_900 + caller}`, `${prefix}/${7_000 + caller}`),
    winners: SEATS,
  },
  'bookings that each keep a distance': {
    rows: 0,
    act(view, prefix, caller) {
      const time = 5_000 + ((caller * 37) % 200) * 10
      return insertIfFree(view, `${prefix}/${time - 1_000}`, `${prefix}/${time + 1_000}`, `${prefix}/${time}`, 1)
    },
    winners: 2,
  },
  'seats for everybody': {
    rows: 0,
    act: (view, prefix, caller) => insertIfFree(view, `${prefix}/`, `${prefix}0`, `${prefix}/user${caller}`, CALLERS),
    winners: CALLERS,
  },
  'the last doctor on call': {
    rows: CALLERS,
    async act(view, prefix, caller) {
      if ((await keysIn(view, `${prefix}/`, `${prefix}0`)).length < 2) return false
      view.write(`${prefix}/${caller}`, undefined)
      return true
    },
    winners: CALLERS - 1,
  },
}

it.for(Object.keys(SPAN_RULES).flatMap((name) => [1, 8].map((clients) => ({ name, clients }))))(
  'a burst on $name from $clients clients is not much slower than one on a shared key',
  async ({ name, clients }) => {
    const { rows, act, winners } = SPAN_RULES[name]!
    const gateways: Gateway[] = []
    for (let i = 0; i < clients; i++) gateways.push((await connectFromAfar(`client${i}:1`, 1)).client)
    const burst = async (prefix: Key, writesSharedKey: boolean): Promise<number> => {
      await all(rows, (row) => put(node, `${prefix}/${row}`))
      const startMs = clock.now()
      const outcomes = await all(CALLERS, (caller) => {
        const run = async (view: TransactionView): Promise<boolean> => {
          const hasWon = await act(view, prefix, caller)
          if (hasWon && writesSharedKey) view.write(prefix, ROW)
          return hasWon
        }
        return transact(gateways[caller % clients]!, run, 'serializable')
      })
      expect(failuresOf(outcomes)).toEqual([])
      expect(outcomes.filter((outcome) => outcome.status === 'fulfilled' && outcome.value)).toHaveLength(winners)
      return clock.now() - startMs
    }
    const sharedMs = await burst(`${LEFT}shared`, true)
    const commits = gateways.map(({ router }) => vi.spyOn(router.transactions, 'commit'))
    expect(await burst(`${LEFT}plain`, false)).toBeLessThan(5 * sharedMs)
    // Simulated nodes need no CPU time, so the doomed commits show what real ones would suffer.
    expect(commits.flatMap(({ mock }) => mock.calls).length).toBeLessThan(clients * (winners + SEATS))
  },
)

it.for<[string, (user: number) => [Key, Key]]>([
  ['a prefix', (user) => [`user${user}/`, `user${user}0`]],
  ['a window under a prefix', (user) => [`user${user}/1`, `user${user}/~`]],
  ['a slot beside the next one', (user) => [`slot${10_000 + 36 * user}`, `slot${10_036 + 36 * user}`]],
])('transactions that each have %s of their own do not wait for each other', async ([, boundsOf]) => {
  let attempts = 0
  const outcomes = await all(CALLERS, (user) => {
    const [start, end] = boundsOf(user).map((bound) => LEFT + bound) as [Key, Key]
    const insert = (view: TransactionView): Promise<boolean> => {
      attempts++
      return insertIfFree(view, start, end, `${start}row`)
    }
    return transact(node, insert, 'serializable')
  })
  expect([failuresOf(outcomes), attempts]).toEqual([[], CALLERS])
})

/** Starts calls at a steady rate. Returns the milliseconds that the slowest one took. */
async function offer(count: number, gapMs: number, call: (i: number) => Promise<unknown>): Promise<number> {
  let slowestMs = 0
  const outcomes = await all(count, async (i) => {
    await sleep(clock, i * gapMs)
    const startMs = clock.now()
    await call(i)
    slowestMs = Math.max(slowestMs, clock.now() - startMs)
  })
  expect(failuresOf(outcomes)).toEqual([])
  return slowestMs
}

const rising = (i: number): Key => `${RIGHT}/${1_000 + i}`
const falling = (i: number): Key => `${RIGHT}/${9_000 - i}`

/** Each checks that no entry is newer than its own. The scans overlap, but miss the earlier keys. */
const APPENDS = {
  'rising keys': { keyOf: rising, scanOf: (key: Key) => spanOf(key, `${RIGHT}0`) },
  'rising keys with an open end': { keyOf: rising, scanOf: (key: Key) => spanOf(key, 'default\x01') },
  'rising keys and a reverse scan': {
    keyOf: rising,
    scanOf: (key: Key) => ({ ...spanOf(key, `${RIGHT}0`), reverse: true }),
  },
  'falling keys': { keyOf: falling, scanOf: (key: Key) => spanOf(`${RIGHT}/`, keyAfter(key)) },
  'falling keys and a reverse scan with an open end': {
    keyOf: falling,
    scanOf: (key: Key) => ({ ...spanOf('default\x00', keyAfter(key)), reverse: true }),
  },
}

/** Resolves to the number of attempts. */
async function append(pattern: keyof typeof APPENDS, i: number, workMs: number): Promise<number> {
  const { keyOf, scanOf } = APPENDS[pattern]
  let attempts = 0
  const run = async (view: TransactionView): Promise<number> => {
    await view.scan({ ...scanOf(keyOf(i)), limit: 1 })
    await sleep(clock, workMs)
    view.write(keyOf(i), ROW)
    return ++attempts
  }
  return transact(node, run, 'serializable')
}

it.for(Object.keys(APPENDS) as (keyof typeof APPENDS)[])('appends of %s do not queue', async (pattern) => {
  let repeated = 0
  // Their commits overlap. Only the network's jitter lets a few overtake each other.
  await offer(100, 5, async (i) => (await append(pattern, i, 100)) > 1 && repeated++)
  expect(repeated).toBeLessThan(10)
})

it('appends of falling keys that overtake their neighbours form no convoy', async () => {
  const pattern = 'falling keys and a reverse scan with an open end'
  // One after the other, they would take 10 s.
  expect(await offer(100, 20, (i) => append(pattern, i, 50 + ((i * 37) % 100)))).toBeLessThan(2_000)
})

it('an outage between two conflicts does not use up the time for retries', async () => {
  let attempts = 0
  const run = async (view: TransactionView): Promise<void> => {
    view.write(LEFT, ROW)
    if (++attempts <= 2) await put(node, LEFT)
    if (attempts !== 2) return
    const others = cluster.machines.slice(1)
    for (const machine of others) machine.pause()
    clock.after(11_000, () => {
      for (const machine of others) machine.resume()
    })
  }
  await until(transact(node, run))
  expect(attempts).toBeGreaterThanOrEqual(3)
})

it('long queues of several routers fail no transaction', async () => {
  const outcomes = await all(30, (i) => increment(cluster.machines[i % 3]!.node!, [LEFT], 500))
  expect([failuresOf(outcomes), await until(increment(node, [LEFT]))]).toEqual([[], 31])
})

it('a reservation keeps its place for as long as the queue at the leader moves, or until an abort', async () => {
  const change = { at: 1, mutations: [{ kind: 'delete' as const, key: LEFT }], reads: [] }
  const clients: Gateway[] = cluster.machines.map((machine) => machine.node!)
  clients.push((await connectFromAfar()).client)
  await all(4, (i) => increment(clients[i]!, [LEFT]))
  const reserve = (i: number, cancellation?: Cancellation): Promise<number> =>
    clients[i % 4]!.router.reserver.reserve({ change, holdMs: 2_000 }, { cancellation }).then(() => clock.now())
  const startMs = clock.now()
  const reservedAtMs = await until(Promise.all(Array.from({ length: 8 }, (_, i) => reserve(i))))
  expect(Math.max(...reservedAtMs) - startMs).toBeGreaterThan(13_000)

  const cancellation = new Cancellation()
  cancellation.abort(() => new Error('aborted'))
  expect((await until(reserve(0, cancellation))) - Math.max(...reservedAtMs)).toBeLessThan(500)
})

it('a holder may await a transaction on its own key', async () => {
  let attempts = 0
  const outer = async (view: TransactionView): Promise<void> => {
    if (++attempts <= 2) await increment(node, [LEFT])
    view.write(LEFT, Buffer.from('0'))
  }
  await until(transact(node, outer))
  expect(attempts).toBe(3)
})

it('in an outage, a queue ends after two deadlines', async () => {
  let stoppedAtMs = 0
  const outcomes = await all(50, async () => {
    if ((await increment(node, [LEFT], 20)) !== 3) return
    stoppedAtMs = clock.now()
    for (const machine of cluster.machines.slice(1)) cluster.network.host(machine.address).killProcess()
  })
  expect(failuresOf(outcomes)).toEqual(new Array(47).fill('UNAVAILABLE'))
  expect(clock.now() - stoppedAtMs).toBeLessThan(2.5 * TIMEOUT_MS)
})

it.for(['scans', 'gets'])('a validation does not queue behind the %s that wait for its commit', async (kind) => {
  const key = `${RIGHT}/new`
  const read = (view: TransactionView): Promise<unknown> =>
    kind === 'scans' ? keysIn(view, `${RIGHT}/`, `${RIGHT}0`) : view.get(key)
  const readers: Promise<unknown>[] = []
  const { deps } = node.router.transactions.stepSender
  const { get, scan } = deps
  // Each reader has a snapshot of its own, above the commit, and so waits in a request of its own.
  const startReaders = async (): Promise<void> => {
    while (readers.length < 50) {
      readers.push(transact(node, read))
      await sleep(clock, 10)
    }
  }
  vi.spyOn(deps, 'get').mockImplementation((...args) => startReaders().then(() => get(...args)))
  vi.spyOn(deps, 'scan').mockImplementation((...args) => startReaders().then(() => scan(...args)))
  const insert = async (view: TransactionView): Promise<void> => {
    await (kind === 'scans' ? read(view) : view.get(`${RIGHT}/other`))
    // A write in a second range keeps the commit from checking its get in the same step.
    for (const written of [key, LEFT]) view.write(written, ROW)
  }
  await until(transact(node, insert, 'serializable').then(() => Promise.all(readers)))
  expect(readers).toHaveLength(50)
})

it('a transaction with many spans still queues for a busy key that it writes first', async () => {
  let attempts = 0
  const outcomes = await all(5, (caller) => {
    const run = async (view: TransactionView): Promise<void> => {
      attempts++
      view.write(LEFT, ROW)
      for (let span = 0; span < 40; span++) {
        const prefix = `${LEFT} ${caller} ${span}`
        await insertIfFree(view, `${prefix}/`, `${prefix}0`, `${prefix}/row`)
      }
    }
    return transact(node, run, 'serializable')
  })
  expect([failuresOf(outcomes), attempts]).toEqual([[], 9])
})

const sumOf = (name: keyof ReturnType<CordilleraNode['metrics']>): number =>
  cluster.machines.reduce((sum, machine) => sum + machine.node!.metrics()[name], 0)

it.each(['node', 'client'])('the metrics, doctor and explain show the contention of a %s', async (who) => {
  const gateway = who === 'node' ? node : (await connectFromAfar('client:1', 5)).client
  const other = cluster.machines[1]!.node!
  const [calm, busy] = [node.router.rangeOf(LEFT), node.router.rangeOf(RIGHT)]
  await until(increment(gateway, [LEFT, RIGHT]))
  await cluster.clock.run(2_000)
  expect([sumOf('conflicts_total'), sumOf('key_waits_total')]).toEqual([0, 0])

  // As in a shop, each order has a new key, and all share one stock.
  await until(Promise.all(Array.from({ length: 80 }, (_, i) => increment(gateway, [`${LEFT}${i}`, RIGHT], 20))))
  await cluster.clock.run(2_000)
  expect(sumOf('conflicts_total')).toBeGreaterThanOrEqual(79)
  expect(sumOf('transaction_reruns_total')).toBe(sumOf('conflicts_total'))
  expect(sumOf('key_wait_seconds_total')).toBeGreaterThan((0.02 * 78 * 79) / 2)
  const { findings } = await until(other.doctor())
  expect(findings).toMatchObject([{ code: 'RANGE_CONTENDED', severity: 'info', ranges: [busy] }])
  expect(JSON.stringify(findings)).not.toContain('default')
  expect(await until(other.health.explainContention(busy))).toMatchObject([{ code: 'RANGE_CONTENDED' }])
  expect(await until(other.health.explainContention(calm))).toEqual([])

  await cluster.clock.run(30_000)
  expect((await until(other.doctor())).findings).toEqual([])
})

it('an outdated version counts as a conflict, and a key that exists already does not', async () => {
  const put = (key: Key, ifVersion: number) =>
    ({ kind: 'put', key, value: Buffer.from('1'), guard: { ifVersion } }) as const
  const write = (...mutations: ReturnType<typeof put>[]) =>
    until(node.router.transactions.write(mutations, clock.now() + TIMEOUT_MS).catch(({ code }) => code))
  const version = await write(put(LEFT, 0))
  expect([await write(put(LEFT, 0)), sumOf('conflicts_total')]).toEqual(['VERSION_MISMATCH', 0])
  expect([await write(put(LEFT, version - 1)), sumOf('conflicts_total')]).toEqual(['VERSION_MISMATCH', 1])
  const alone = new Promise((resolve) =>
    node.router.put(LEFT, Buffer.from('2'), clock.now() + TIMEOUT_MS, resolve, { guard: { ifVersion: version - 1 } }),
  )
  expect(await until(alone)).toMatchObject({ code: 'VERSION_MISMATCH' })
  expect([sumOf('conflicts_total'), sumOf('transaction_reruns_total')]).toEqual([2, 0])
})

it('additions that wait for the intents of others count as waits', async () => {
  const mutations = [LEFT, RIGHT].map((key) => ({ kind: 'add', key, by: 1 }) as const)
  const routers = cluster.machines.map((machine) => machine.node!.router)
  await until(Promise.all(routers.map((router) => router.transactions.write(mutations, clock.now() + TIMEOUT_MS))))
  expect(sumOf('key_waits_total')).toBeGreaterThanOrEqual(2)
  expect(sumOf('conflicts_total')).toBe(0)
})

it('the time of a write behind a reservation counts as one wait', async () => {
  const mutations = [{ kind: 'put', key: LEFT, value: Buffer.from('1') }] as const
  await until(node.router.reserver.reserve({ change: { mutations, reads: [] }, holdMs: 500 }))
  await until(node.router.transactions.write(mutations, clock.now() + TIMEOUT_MS))
  expect(sumOf('key_waits_total')).toBe(1)
  expect(sumOf('key_wait_seconds_total')).toBeCloseTo(0.5, 1)
})

it('a conflict is blamed on the range of a key that the transaction has only read', async () => {
  let attempts = 0
  const act = async (view: TransactionView): Promise<void> => {
    await view.get(RIGHT)
    if (attempts++ === 0) await increment(node, [RIGHT])
    view.write(LEFT, Buffer.from('1'))
  }
  await until(transact(node, act, 'serializable'))
  expect([...node.router.contention.recent()]).toMatchObject([[node.router.rangeOf(RIGHT), { conflicts: 1 }]])
})
