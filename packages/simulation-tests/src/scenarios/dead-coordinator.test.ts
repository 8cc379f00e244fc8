import { Buffer } from 'node:buffer'
import { keyAfter } from '@cordillera/base'
import { keyspacePrefix, type TransactionRecord } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/** Three seconds to count as abandoned, one until the next sweep, and one for the cleanup. */
const BOUND_MS = 5_000
const value = Buffer.from('of a dead one')

test.for([
  ['pending', '1', 'u'],
  ['staged', '1', 'u'],
  // Both keys are in the record's range, so no other range asks for the record.
  ['staged', '1', '2'],
] as const)(
  'the intents of a dead coordinator are resolved within five seconds (%s, keys %s and %s)',
  { timeout: 120_000 },
  async ([state, ...names]) => {
    const keys = names.map((name) => `${keyspacePrefix('default')}${name}`)
    const cluster = new SimulatedCluster({ seed: 11, runTurns: eventLoopTurns, nodes: 4, ranges: 2 })
    const { clock, machines } = cluster
    cluster.startAll()
    expect(await clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
    const leads = ({ replicas }: (typeof machines)[number]): boolean =>
      replicas.some(({ core }) => core.role === 'leader')
    expect(await clock.runUntil(() => machines.some((machine) => !leads(machine)), 60_000)).toBe(true)
    const coordinator = machines.find((machine) => !leads(machine))!
    const node = coordinator.node!
    const snapshot = new Promise<number>((resolve) =>
      node.snapshots.open(0, clock.now() + 5_000, (_, at) => resolve(at)),
    )
    const at = await cluster.settle(snapshot, 5_000)
    const reads = [{ start: keys[0]!, end: keyAfter(keys[1]!), keys: 0 }]
    const mutations = keys.map((key) => ({ kind: 'put' as const, key, value }))
    void node.router.transactions.commit({ at, mutations, reads }, clock.now() + 20_000)
    const records = (): TransactionRecord[] => {
      const replicas = machines.filter(({ node }) => node !== undefined).flatMap((machine) => machine.replicas)
      return replicas.flatMap(({ state: { metadata } }) => [...metadata.transactions.records()])
    }
    expect(await clock.runUntil(() => records().some((record) => record.state === state), 2_000)).toBe(true)
    coordinator.crash('killed')

    const diedMs = clock.now()
    const { router } = machines.find((machine) => machine !== coordinator)!.node!
    const write = (key: string) =>
      new Promise((resolve) => router.put(key, value, clock.now() + 20_000, (error) => resolve(error)))
    const span = { start: keys[0]!, end: null, reverse: false, limit: 10, bytesMax: 1_000, values: true, at: 0 }
    const read = router.scan(span, clock.now() + 20_000)
    expect((await cluster.settle(read, 20_000)).entries).toEqual([])
    expect(await cluster.settle(Promise.all(keys.map(write)), 20_000)).toEqual([undefined, undefined])
    expect(clock.now() - diedMs).toBeLessThan(BOUND_MS)
    expect(await clock.runUntil(() => records().length === 0, 5_000)).toBe(true)
  },
)
