import { Buffer } from 'node:buffer'
import { sleep, type Version } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { runTransaction } from '@cordillera/router'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { FULL_SCAN, get, PREFIX, put, transactionHost } from '../workloads/requests.js'

const ROUND_TRIP_MS = 200
const CALLS = 8

type Gateway = Pick<CordilleraNode, 'router' | 'snapshots'>
type Call = (gateway: Gateway, name: string) => Promise<unknown>

let world: WatchFixture
/** The first node runs the oracle, the second leads the keys `1…`, and the third leads `z…`. */
let gateways: Record<'leader' | 'follower' | 'client', Gateway>

beforeAll(async () => {
  const delays = { minMs: ROUND_TRIP_MS / 2, maxMs: ROUND_TRIP_MS / 2, rareEvery: 1, rareMs: 0 }
  world = await WatchFixture.start({ delays, limits: { stateFlushBytes: 1 << 20 } })
  const nodes = world.cluster.nodes()
  for (const [i, rangeId] of [SYSTEM_RANGE_ID, world.rangeOf('1'), world.rangeOf('z')].entries()) {
    const { replicas } = world.cluster.machines[i]!
    if (replicas.some(({ descriptor, isReadyLeader }) => descriptor.rangeId === rangeId && isReadyLeader)) continue
    await world.operate({ kind: 'transfer-leader', rangeId, nodeId: nodes[i]!.identity.nodeId })
  }
  gateways = { leader: nodes[1]!, follower: nodes[2]!, client: await world.connect() }
}, 30_000)

afterAll(() => expect(world.cluster.failures).toEqual([]))

/** The median duration of the calls in round trips. Each client pauses between its calls. */
async function roundTrips(gateway: Gateway, call: Call, clients: number): Promise<number> {
  const { clock } = world.cluster
  const random = world.cluster.fork()
  const durationsMs: number[] = []
  const client = async (_: unknown, id: number): Promise<void> => {
    for (let i = 0; i < CALLS; i++) {
      await sleep(clock, random.below(ROUND_TRIP_MS))
      const beganMs = clock.now()
      await call(gateway, `${id}-${i}`)
      durationsMs.push(clock.now() - beganMs)
    }
  }
  await world.settle(Promise.all(Array.from({ length: clients }, client)))
  return durationsMs.sort((a, b) => a - b)[durationsMs.length >> 1]! / ROUND_TRIP_MS
}

const hostOf = (gateway: Gateway) => transactionHost(gateway, world.cluster.clock, world.deadlineMs)

/** Reads at a new snapshot, as the library does for an iterator or a `getMany`. */
async function atSnapshot(gateway: Gateway, read: (at: Version) => Promise<unknown>): Promise<void> {
  const { version, close } = await hostOf(gateway).openSnapshot()
  await read(version).finally(close)
}

const calls = {
  get: (gateway, name) => get(gateway, `${PREFIX}1${name}`, world.deadlineMs),
  put: (gateway, name) => put(gateway, `${PREFIX}1${name}`, 'v', world.deadlineMs, {}),
  'batch over two ranges': ({ router }, name) => {
    const keys = [`${PREFIX}1${name}`, `${PREFIX}z${name}`]
    return router.transactions.write(
      keys.map((key) => ({ kind: 'put', key, value: Buffer.from('v') })),
      world.deadlineMs,
    )
  },
  scan: (gateway) =>
    atSnapshot(gateway, (at) => hostOf(gateway).scan({ ...FULL_SCAN, end: `${PREFIX}2`, limit: 10, at })),
  getMany: (gateway, name) =>
    atSnapshot(gateway, (at) => Promise.all(['1a', '1b'].map((key) => hostOf(gateway).get(PREFIX + key + name, at)))),
  'snapshot with ten dependent reads': (gateway, name) =>
    atSnapshot(gateway, async (at) => {
      for (let i = 0; i < 10; i++) await hostOf(gateway).get(`${PREFIX}1${name}-${i}`, at)
    }),
  'transaction with a get and a put': (gateway, name) =>
    runTransaction(
      { ...hostOf(gateway), commit: (change) => gateway.router.transactions.commit(change, world.deadlineMs) },
      'snapshot',
      async (view) => {
        await view.get(`${PREFIX}1${name}`)
        view.write(`${PREFIX}1${name}`, Buffer.from('v'))
      },
    ),
} satisfies Record<string, Call>

test.for([
  ['leader', 1],
  ['client', 1],
] as const)(
  'a get from the %s takes %i round trips beside gets of a key that is being written',
  async ([gateway, expected]) => {
    const hot = `${PREFIX}1hot`
    const others: Promise<unknown>[] = []
    const getBesideWrite: Call = (through, name) => {
      others.push(put(gateways.leader, hot, name, world.deadlineMs, {}))
      others.push(get(through, hot, world.deadlineMs))
      return calls.get(through, name)
    }
    expect(await roundTrips(gateways[gateway], getBesideWrite, 4)).toBeLessThan(expected + 0.1)
    await world.settle(Promise.all(others))
  },
)

// bench/RESULTS.md publishes the counts for one call at a time.
test.for([
  ['get', 'leader', 1, 1],
  ['get', 'leader', 12, 1],
  ['put', 'leader', 1, 2],
  ['put', 'leader', 12, 2],
  ['batch over two ranges', 'leader', 1, 4],
  ['batch over two ranges', 'leader', 12, 4],
  ['scan', 'leader', 1, 2],
  ['getMany', 'leader', 1, 2],
  ['transaction with a get and a put', 'leader', 1, 4],
  ['snapshot with ten dependent reads', 'follower', 1, 11],
  ['snapshot with ten dependent reads', 'client', 1, 11],
  ['get', 'client', 1, 1],
  ['put', 'client', 1, 3],
  ['put', 'client', 12, 3],
  ['scan', 'client', 1, 2],
  ['getMany', 'client', 1, 2],
  ['transaction with a get and a put', 'client', 1, 5],
  ['batch over two ranges', 'client', 1, 5],
  ['batch over two ranges', 'client', 12, 5],
] as const)('a %s from the %s, %i at a time, takes %i round trips', async ([call, gateway, clients, expected]) => {
  const measured = await roundTrips(gateways[gateway], calls[call], clients)
  expect(measured).toBeGreaterThanOrEqual(expected)
  expect(measured).toBeLessThan(expected + 0.1)
})
