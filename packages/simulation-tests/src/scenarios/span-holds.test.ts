import { keyspaceSpan, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { put } from '../workloads/requests.js'

const [HELD, OTHER] = [keyspaceSpan('held'), keyspaceSpan('other')]
const PAGE = { reverse: false, limit: 1, bytesMax: 1 << 20, values: true }

test('an idle cursor holds only its span, also after restarts of the oracle and of the stores', async () => {
  const cluster = new SimulatedCluster({ seed: 5, runTurns: eventLoopTurns, ranges: 1 })
  const { clock, machines } = cluster
  const untilReady = async () => expect(await clock.runUntil(() => cluster.isReady(), 60_000)).toBe(true)
  cluster.startAll()
  await untilReady()
  const oracle = machines.find(({ replicas }) =>
    replicas.some(({ descriptor, isReadyLeader }) => descriptor.rangeId === SYSTEM_RANGE_ID && isReadyLeader),
  )!
  const gateway = machines.find((machine) => machine !== oracle)!.node!
  const scan = (span: typeof HELD, at: number) =>
    cluster.settle(gateway.router.scan({ ...span, ...PAGE, at }, clock.now() + 20_000), 21_000)
  const writeAll = async (value: string) => {
    for (const key of [`${HELD.start}a`, `${HELD.start}b`, `${OTHER.start}a`])
      await cluster.settle(put(gateway, key, value, clock.now() + 20_000, {}), 21_000)
  }
  await writeAll('old')
  const { at } = await scan(HELD, 0)
  const rest = { start: `${HELD.start}b`, end: HELD.end }
  const check = async () => {
    await writeAll('new')
    await clock.run(20_000)
    expect(String((await scan(rest, at)).entries[0]!.value)).toBe('old')
    await expect(scan(OTHER, at)).rejects.toMatchObject({ code: 'SNAPSHOT_EXPIRED' })
  }
  await check()
  for (const machine of new Set([oracle, ...machines.filter(({ node }) => node !== gateway)])) {
    machine.crash('killed')
    await clock.run(5_000)
    machine.start()
    await untilReady()
    await check()
  }
  await clock.run(305_000)
  await expect(scan(rest, at)).rejects.toMatchObject({ code: 'SNAPSHOT_EXPIRED' })
  expect(cluster.failures).toEqual([])
})
