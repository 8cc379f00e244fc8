import { Buffer } from 'node:buffer'
import { keyAtFraction, keyspacePrefix } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/** Heartbeats must never wait for a whole snapshot (failure 31 in test/CATALOGUE.md). */
const RANGES = 4
const VALUE_BYTES = 100 << 10
const VALUES = 80
/** At 2 MB/s, a snapshot takes a second, which is the link timeout. Two chunks take 250 ms. */
const BYTES_PER_MS = 2_000

test('snapshots over a slow link cause no elections or disconnects', async () => {
  const events: string[] = []
  const cluster = new SimulatedCluster({
    seed: 31,
    runTurns: eventLoopTurns,
    ranges: RANGES,
    segmentBytes: 1 << 20,
    limits: { retainedEntriesMax: 5, stateFlushBytes: 1 << 20 },
    onEvent: (text) => events.push(text),
  })
  const { clock, machines, network } = cluster
  const until = async (condition: () => boolean, ms: number) => expect(await clock.runUntil(condition, ms)).toBe(true)
  cluster.startAll()
  await until(() => cluster.isReady(), 30_000)
  await clock.run(10_000)
  const [first, second, third] = machines
  third!.crash('killed')
  await until(() => first!.node?.isReady() === true && second!.node?.isReady() === true, 10_000)
  for (let i = 0; i < VALUES; i++) {
    const key = `${keyspacePrefix('default')}${keyAtFraction(i / VALUES)}`
    const written = new Promise<string>((resolve) => {
      first!.node!.router.put(key, Buffer.alloc(VALUE_BYTES, i), clock.now() + 5_000, (error) =>
        resolve(error?.code ?? 'ok'),
      )
    })
    expect(await cluster.settle(written, 6_000)).toBe('ok')
  }
  await clock.run(20_000)

  const terms = () => [first!, second!].map(({ replicas }) => replicas.map(({ core }) => core.term))
  const before = terms()
  for (const { address } of [first!, second!]) network.narrow(address, third!.address, BYTES_PER_MS)
  third!.start()
  await until(() => third!.replicas.length > 0 && third!.replicas.every(({ core }) => core.leader !== 0), 10_000)
  const beganAt = events.length
  const isLed = () => third!.replicas.every(({ core }) => core.leader !== 0)
  const isBehind = () =>
    third!.replicas.some(({ descriptor, state }) => {
      const leader = [first!, second!].flatMap(({ replicas }) => replicas.filter(({ core }) => core.role === 'leader'))
      const ahead = leader.find((one) => one.descriptor.rangeId === descriptor.rangeId)
      return ahead !== undefined && state.appliedIndex < ahead.core.commitIndex
    })
  expect(isBehind()).toBe(true)
  const startedAtMs = clock.now()
  await until(() => !isLed() || !isBehind(), 120_000)
  expect(isLed()).toBe(true)
  expect(clock.now() - startedAtMs).toBeGreaterThan((VALUES * VALUE_BYTES) / BYTES_PER_MS / 2)
  expect(events.slice(beganAt).filter((text) => /link-down/.test(text))).toEqual([])
  expect(terms()).toEqual(before)
  expect(cluster.failures).toEqual([])
})
