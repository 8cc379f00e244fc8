import { Buffer } from 'node:buffer'
import { Cancellation, CordilleraError, type Key, SeededRandom, sleep } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { runTransaction, type TransactionHost, type TransactionView } from '@cordillera/router'
import { expect, it } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/**
 * Callers append to ledgers: they read the last entry and add the next. Each attempt picks one to
 * three ledgers anew, so that its spans change in number and order. Something goes wrong meanwhile.
 */
const LEDGERS = ['a', 'b', 'c', 'd'].map((name) => `default\x00${name}/`)
const CALLERS = 12
const LOAD_MS = 6_000
const TIMEOUT_MS = 30_000

interface Trouble {
  /** The number of nodes that the callers are spread over. */
  readonly gateways: number
  readonly abortsAfterMs?: number
  readonly strike?: (cluster: SimulatedCluster) => unknown
  /** The codes with which calls may fail. At least one does, if there are any. */
  readonly codes?: readonly string[]
}

const TROUBLES: Record<string, Trouble> = {
  'no trouble': { gateways: 1 },
  'several clients': { gateways: 3 },
  aborts: { gateways: 1, abortsAfterMs: 300, codes: ['UNAVAILABLE'] },
  'a close': {
    gateways: 1,
    strike: ({ machines }) => machines[0]!.node!.router.close(),
    codes: ['CLOSED', 'UNAVAILABLE', 'OUTCOME_UNKNOWN'],
  },
  'an outage': {
    gateways: 1,
    async strike({ machines, clock }) {
      for (const machine of machines.slice(1)) machine.pause()
      await sleep(clock, 1.5 * TIMEOUT_MS)
      for (const machine of machines.slice(1)) machine.resume()
    },
    codes: ['UNAVAILABLE', 'OUTCOME_UNKNOWN'],
  },
  'splits inside the spans': {
    gateways: 2,
    strike: ({ machines }) => machines[0]!.node!.operations.spans.presplit(LEDGERS.map((name) => entryOf(name, 30))),
  },
}

function entryOf(ledger: Key, number: number): Key {
  return ledger + String(number).padStart(6, '0')
}

async function countOf(view: TransactionView, ledger: Key): Promise<number> {
  const plan = { start: ledger, end: `${ledger}~`, reverse: true, limit: 1, bytesMax: 1 << 20, values: false }
  const [last] = (await view.scan(plan)).entries
  return last === undefined ? 0 : Number(last.key.slice(ledger.length))
}

function hostOf({ router, snapshots }: CordilleraNode, cluster: SimulatedCluster, cancellation?: Cancellation) {
  const deadlineMs = (): number => cluster.clock.now() + TIMEOUT_MS
  return {
    now: () => cluster.clock.now(),
    backOff: (tries, sinceMs) => router.transactions.backOff(tries, sinceMs),
    newLockWaiter: () => router.lockQueues.newLockWaiter({ cancellation }),
    reserve: (plan) => router.reserver.reserve(plan),
    get: (key, at) => router.getAt(key, at, deadlineMs()),
    scan: (plan) => router.scan(plan, deadlineMs(), cancellation),
    commit: (change) => router.transactions.commit(change, deadlineMs()),
    openSnapshot: () =>
      new Promise((resolve, reject) => {
        snapshots.open(0, deadlineMs(), (error, version) =>
          error ? reject(error) : resolve({ version, close: () => snapshots.close(version, false) }),
        )
      }),
  } satisfies TransactionHost
}

/** A lock that has a queue cannot be taken, and a remembered key would lead to an older turn. */
function expectNoQueues({ router: { lockQueues } }: CordilleraNode, written: ReadonlySet<Key>): void {
  const choose = (end: Key, pace: 'quick' | 'slow') =>
    lockQueues.turns.choose({ span: { start: '', end }, keys: [], pace }, undefined)
  const next = choose('', 'quick')
  expect([choose('\xff', 'quick'), choose('\xff', 'slow')]).toEqual([next + 1, next + 2])
  expect(lockQueues.tryTake([...Array(next).keys(), ...written], false)).toBe(true)
}

it.for(Object.keys(TROUBLES))('transactions that take turns meet %s, and leave no queue', async (name) => {
  const { gateways, abortsAfterMs, strike, codes = [] } = TROUBLES[name]!
  const cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, ranges: 1 })
  const { clock } = cluster
  const random = new SeededRandom(7)
  cluster.startAll()
  expect(await clock.runUntil(() => cluster.isReady(), TIMEOUT_MS)).toBe(true)
  const nodes = cluster.machines.map(({ node }) => node!)
  const written = new Set<Key>()
  const entries = { committed: 0, unknown: 0 }
  const failures = new Set<string>()

  const append = async (node: CordilleraNode): Promise<void> => {
    const cancellation = new Cancellation()
    if (abortsAfterMs) clock.after(abortsAfterMs, () => cancellation.abort(() => new CordilleraError('UNAVAILABLE')))
    let ledgers = new Set<Key>()
    const act = async (view: TransactionView): Promise<void> => {
      ledgers = new Set(Array.from({ length: 1 + random.below(3) }, () => LEDGERS[random.below(LEDGERS.length)]!))
      for (const ledger of ledgers) {
        const key = entryOf(ledger, 1 + (await countOf(view, ledger)))
        written.add(key)
        view.write(key, Buffer.from(''))
      }
      await sleep(clock, random.below(50) === 0 ? 600 : random.below(40))
    }
    try {
      await runTransaction(hostOf(node, cluster, cancellation), 'serializable', act)
      entries.committed += ledgers.size
    } catch (error) {
      const { code } = error as CordilleraError
      if (code === 'OUTCOME_UNKNOWN') entries.unknown += ledgers.size
      failures.add(code)
    }
  }
  const endMs = clock.now() + LOAD_MS
  const callers = Array.from({ length: CALLERS }, async (_, i) => {
    while (clock.now() < endMs) await append(nodes[i % gateways]!).then(() => sleep(clock, 1 + random.below(20)))
  })
  const trouble = sleep(clock, LOAD_MS / 3).then(() => strike?.(cluster))
  await cluster.settle(Promise.all([...callers, trouble]), 10 * TIMEOUT_MS)

  expect([...failures].filter((code) => !codes.includes(code))).toEqual([])
  expect(failures.size > 0).toBe(codes.length > 0)
  for (const node of nodes) expectNoQueues(node, written)
  const countAll = (view: TransactionView) => Promise.all(LEDGERS.map((ledger) => countOf(view, ledger)))
  const counts = await cluster.settle(runTransaction(hostOf(nodes[2]!, cluster), 'snapshot', countAll), TIMEOUT_MS)
  const stored = counts.reduce((sum, count) => sum + count)
  expect(entries.committed).toBeGreaterThan(20)
  expect(stored).toBeGreaterThanOrEqual(entries.committed)
  expect(stored).toBeLessThanOrEqual(entries.committed + entries.unknown)
})
