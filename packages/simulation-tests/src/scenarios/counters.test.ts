import { Buffer } from 'node:buffer'
import { CordilleraError, type Key, sleep } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { expiryOf, type Mutation } from '@cordillera/ranges'
import { type Isolation, runTransaction, type TransactionChange, type TransactionView } from '@cordillera/router'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { FULL_SCAN, get, PREFIX, put, transactionHost } from '../workloads/requests.js'

/** Each lies in a range of its own. */
const [LEFT, MIDDLE, RIGHT] = ['1', 'e', 'u'].map((key) => PREFIX + key) as [Key, Key, Key]
const TIMEOUT_MS = 10_000
const IDEMPOTENCY = Buffer.alloc(32, 1)

let cluster: SimulatedCluster
let node: CordilleraNode

beforeEach(async () => {
  cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, ranges: 3 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  node = cluster.nodes()[0]!
  await settle(Promise.all(cluster.nodes().map(({ router }) => router.scan(FULL_SCAN, deadlineMs()))))
})

afterEach(() => expect([...cluster.failures, ...cluster.checker.violations]).toEqual([]))

const settle = <T>(promise: Promise<T>): Promise<T> => cluster.settle(promise, 2 * TIMEOUT_MS)
const deadlineMs = (): number => cluster.clock.now() + TIMEOUT_MS
const add = (key: Key, by = 1, ttlMs?: number): Mutation => ({ kind: 'add', key, by, ttlMs })
const store = (key: Key, text: string): Mutation => ({ kind: 'put', key, value: Buffer.from(text) })
const storeIfNew = (key: Key): Mutation => ({ ...store(key, 'event'), guard: { ifVersion: 0 } })
const write = (mutations: Mutation[], idempotency?: Uint8Array): Promise<number> =>
  settle(node.router.transactions.write(mutations, deadlineMs(), idempotency && (() => idempotency)))
const valuesOf = (...keys: Key[]) =>
  settle(Promise.all(keys.map(async (key) => (await get(node, key, deadlineMs())).value)))
const expiryAt = async (key: Key) =>
  (await settle(node.router.scan(FULL_SCAN, deadlineMs()))).entries.find((entry) => entry.key === key)?.expiresAt

/** Resolves to the number of attempts. */
async function transact(isolation: Isolation, act: (view: TransactionView, attempt: number) => Promise<unknown>) {
  const commit = (change: TransactionChange) => node.router.transactions.commit(change, deadlineMs())
  let attempts = 0
  const host = { ...transactionHost(node, cluster.clock, deadlineMs()), commit }
  await runTransaction(host, isolation, (view) => act(view, ++attempts))
  return attempts
}

describe.for([
  { name: 'in one range', event: `${LEFT}event`, other: `${LEFT}other` },
  { name: 'with its counters in one range', event: MIDDLE, other: `${LEFT}other` },
  { name: 'with its counters in two ranges', event: MIDDLE, other: RIGHT },
])('a batch $name', ({ event, other }) => {
  it('builds on the sums of concurrent batches', async () => {
    const writes = cluster
      .nodes()
      .map(({ router }, i) => router.transactions.write([storeIfNew(event + i), add(LEFT), add(other)], deadlineMs()))
    expect(new Set(await settle(Promise.all(writes))).size).toBe(3)
    expect(await valuesOf(LEFT, other)).toEqual(['3', '3'])
  })

  it('raises nothing for an event that exists', async () => {
    const batch = [storeIfNew(event), add(LEFT), add(other)]
    await write(batch)
    await expect(write(batch)).rejects.toMatchObject({ code: 'VERSION_MISMATCH', details: { storedKey: event } })
    expect(await valuesOf(LEFT, other)).toEqual(['1', '1'])
  })

  it('fails as a whole at a value that is no counter, and so does its repeat', async () => {
    const batch = [storeIfNew(event), add(LEFT), add(other)]
    for (const value of ['word', '5']) {
      await write([store(other, value)])
      const error = { code: 'NOT_AN_INTEGER', details: { storedKey: other } }
      await expect(write(batch, IDEMPOTENCY)).rejects.toMatchObject(error)
      expect(await valuesOf(event, LEFT, other)).toEqual([null, null, value])
    }
  })

  it.for([{ min: 0 }, { max: -2 }])('fails as a whole beyond %o, and so does its repeat', async (bound) => {
    const batch = [storeIfNew(event), add(LEFT), { ...add(other, -1), ...bound }]
    // Only the first value is refused on its own.
    for (const value of ['0', 'min' in bound ? '1' : '-1']) {
      await write([store(other, value)])
      const error = { code: 'OUT_OF_BOUNDS', details: { storedKey: other } }
      await expect(write(batch, IDEMPOTENCY)).rejects.toMatchObject(error)
      expect(await valuesOf(event, LEFT, other)).toEqual([null, null, value])
    }
    await write(batch)
    expect(await valuesOf(event, LEFT, other)).toEqual(['event', '1', 'min' in bound ? '0' : '-2'])
  })

  it('sells exactly the stock to concurrent buyers', async () => {
    await write([store(other, '7')])
    const order = (i: number) => [storeIfNew(event + i), add(LEFT), { ...add(other, -1), min: 0 }]
    const calls = Array.from({ length: 12 }, (_, i) =>
      cluster.nodes()[i % 3]!.router.transactions.write(order(i), deadlineMs()),
    )
    const codes = (await settle(Promise.allSettled(calls))).flatMap((one) => ('reason' in one ? one.reason.code : []))
    expect([codes, await valuesOf(LEFT, other)]).toEqual([Array(5).fill('OUT_OF_BOUNDS'), ['7', '0']])
  })

  it('keeps the expiry of a counter until it has passed', async () => {
    const batch = [store(event, 'event'), add(LEFT), add(other, 1, 500)]
    const first = await write(batch)
    await write(batch)
    expect([await valuesOf(other), await expiryAt(other)]).toEqual([['2'], expiryOf(first, 500)])
    await cluster.clock.run(600)
    const third = await write(batch)
    expect([await valuesOf(LEFT, other), await expiryAt(other)]).toEqual([['3', '1'], expiryOf(third, 500)])
  })

  it('applies the operations on one key in order', async () => {
    await write([store(event, '5'), add(LEFT, 1), add(other, 7), add(event, 2), add(LEFT, 2)])
    expect(await valuesOf(event, LEFT, other)).toEqual(['7', '3', '7'])
  })
})

it('a counter that expires between its lock step and the commit starts again', async () => {
  await write([add(LEFT, 5, 200)])
  const { stepSender } = node.router.transactions
  const send = stepSender.send.bind(stepSender)
  const attempts = new Set<number>()
  vi.spyOn(stepSender, 'send').mockImplementation(async (key, step, ...rest) => {
    const isFirst = attempts.size === 0
    if (step.step === 'commit') attempts.add(step.transaction.sequence)
    if (step.step === 'commit' && isFirst) {
      await sleep(cluster.clock, 300)
      // Otherwise the commit could use a spare timestamp from before the expiry.
      await put(node, `${RIGHT}later`, '', deadlineMs(), {})
    }
    return send(key, step, ...rest)
  })
  await write([add(LEFT), add(RIGHT)])
  expect([attempts.size, await valuesOf(LEFT, RIGHT)]).toEqual([2, ['1', '1']])
})

it.for([[['lock']], [['lock', 'commit']]])('a counter rises once if the answers to %j are lost', async ([steps]) => {
  const { stepSender } = node.router.transactions
  const send = stepSender.send.bind(stepSender)
  const toLose = new Set(steps)
  vi.spyOn(stepSender, 'send').mockImplementation(async (key, step, ...rest) => {
    const outcome = await send(key, step, ...rest)
    if (key !== LEFT || !toLose.delete(step.step)) return outcome
    return { kind: 'unknown', error: new CordilleraError('OUTCOME_UNKNOWN'), isForgotten: false }
  })
  await write([store(MIDDLE, 'event'), add(LEFT)])
  expect([toLose.size, await valuesOf(MIDDLE, LEFT)]).toEqual([0, ['event', '1']])
})

describe.for(['snapshot', 'serializable'] as const)('a %s transaction', (isolation) => {
  it('runs again if a counter that it has read changes', async () => {
    const act = async (view: TransactionView, attempt: number): Promise<void> => {
      view.write(LEFT, { by: 1 })
      await view.get(LEFT)
      if (attempt === 1) await put(node, LEFT, '10', deadlineMs(), {})
    }
    expect([await settle(transact(isolation, act)), await valuesOf(LEFT)]).toEqual([2, ['11']])
  })

  it('checks a bound at its commit, and does not run again', async () => {
    await write([store(LEFT, '1')])
    let attempts = 0
    const act = async (view: TransactionView): Promise<void> => {
      view.write(LEFT, { by: -1, min: 0 })
      view.write(RIGHT, Buffer.from('order'))
      if (++attempts === 1) await put(node, LEFT, '0', deadlineMs(), {})
    }
    await expect(settle(transact(isolation, act))).rejects.toMatchObject({ code: 'OUT_OF_BOUNDS' })
    expect([attempts, await valuesOf(LEFT, RIGHT)]).toEqual([1, ['0', null]])
  })

  it('runs once if it only adds, whatever other writers do', async () => {
    const act = async (view: TransactionView, attempt: number): Promise<void> => {
      view.write(LEFT, { by: 1 })
      if (attempt === 1) await put(node, `${LEFT}pause`, '', deadlineMs(), {})
    }
    await write([add(LEFT)])
    const late = sleep(cluster.clock, 1).then(() => node.router.transactions.write([add(LEFT)], deadlineMs()))
    const [attempts] = await settle(Promise.all([Promise.all([1, 2, 3].map(() => transact(isolation, act))), late]))
    expect([attempts, await valuesOf(LEFT)]).toEqual([[1, 1, 1], ['5']])
  })

  it('waits for the reservation of a counter that it only adds to', async () => {
    const plan = { change: { mutations: [add(LEFT)], reads: [] }, holdMs: 300 }
    await settle(cluster.nodes()[1]!.router.reserver.reserve(plan))
    const act = async (view: TransactionView): Promise<void> => {
      await view.get(`${LEFT}read`)
      view.write(`${LEFT}read`, { by: 1 })
      view.write(LEFT, { by: 1 })
    }
    expect([await settle(transact(isolation, act)), await valuesOf(LEFT)]).toEqual([1, ['1']])
  })
})

it('a transaction whose amount came from a stale read runs again, instead of failing at its bound', async () => {
  await write([store(LEFT, '5'), store(RIGHT, '5')])
  const act = async (view: TransactionView, attempt: number): Promise<void> => {
    const wanted = Number(String((await view.get(RIGHT))!.value))
    view.write(LEFT, { by: -wanted, min: 0 })
    if (attempt === 1) await node.router.transactions.write([store(LEFT, '2'), store(RIGHT, '2')], deadlineMs())
  }
  expect([await settle(transact('serializable', act)), await valuesOf(LEFT)]).toEqual([2, ['0']])
})

it('a reader adds up the additions that have committed, while an earlier one is undecided', async () => {
  await write([store(RIGHT, '0'), store(LEFT, '100')])
  const { stepSender } = node.router.transactions
  const send = stepSender.send.bind(stepSender)
  const held = Promise.withResolvers<void>()
  let locks = 0
  vi.spyOn(stepSender, 'send').mockImplementation(async (key, step, ...rest) => {
    if (key === RIGHT && (step.step === 'lock' || step.step === 'commit') && ++locks <= 2) await held.promise
    return send(key, step, ...rest)
  })
  const slow = node.router.transactions.write([add(RIGHT), add(LEFT, 1)], deadlineMs())
  expect(await cluster.clock.runUntil(() => locks === 2, 1_000)).toBe(true)
  await write([add(RIGHT), add(LEFT, 20)])
  await write([add(LEFT, 300)])
  expect(await valuesOf(RIGHT, LEFT, LEFT)).toEqual(['1', '420', '420'])
  const { entries } = await settle(node.router.scan(FULL_SCAN, deadlineMs()))
  expect(entries.map(({ value }) => String(value))).toEqual(['420', '1'])
  held.resolve()
  await settle(slow)
  expect(await valuesOf(RIGHT, LEFT)).toEqual(['2', '421'])
})

it('a transaction that adds, and creates one key, may overwrite another without reading it', async () => {
  await write([store(MIDDLE, 'old')])
  const act = async (view: TransactionView): Promise<void> => {
    if ((await view.get(RIGHT)) === undefined) view.write(RIGHT, Buffer.from('event'))
    view.write(MIDDLE, Buffer.from('new'))
    view.write(LEFT, { by: 1 })
  }
  expect(await settle(transact('serializable', act))).toBe(1)
  expect(await valuesOf(LEFT, MIDDLE, RIGHT)).toEqual(['1', 'new', 'event'])
})
