import { type Clock, type Key, mapLimited, promised, sleep } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { type CallKeys, type CallKind, keyAtFraction, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { defaultStoreLimits, MultiRaftHost } from '@cordillera/replicas'
import { runTransaction } from '@cordillera/router'
import { VirtualCluster } from '@cordillera/simulator'
import { expect, onTestFinished, test } from 'vitest'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { OpenLoopLoad } from '../testing/open-loop-load.js'
import { FULL_SCAN, PREFIX, transactionHost } from '../workloads/requests.js'

/** HTTP's default. */
const TIMEOUT_MS = 5_000
/** The nightly run tries several. */
const SEED = Number(process.env.CORDILLERA_OVERLOAD_SEED ?? 1)
const STORED_KEYS = Array.from({ length: 64 }, (_, i) => PREFIX + keyAtFraction((i + 0.5) / 64))

interface Call {
  readonly node: CordilleraNode
  readonly clock: Clock
  readonly deadlineMs: number
  readonly value: Uint8Array
  storedKey(): Key
  newKey(): Key
  /** Throws OVERLOADED, as a server does. */
  admit(keys: CallKeys, kind: CallKind): void
}

const WORKLOADS = {
  puts({ node, deadlineMs, value, storedKey, admit }: Call) {
    const key = storedKey()
    admit(key, 'write')
    return promised((done) => node.router.put(key, value, deadlineMs, done))
  },
  gets({ node, deadlineMs, storedKey, admit }: Call) {
    const key = storedKey()
    admit(key, 'read')
    return promised((done) => node.router.get(key, deadlineMs, done))
  },
  scans({ node, deadlineMs, storedKey, admit }: Call) {
    const plan = { ...FULL_SCAN, start: storedKey(), limit: 2 }
    admit([plan], 'snapshot')
    return node.router.scan(plan, deadlineMs)
  },
  batches({ node, deadlineMs, value, newKey, admit }: Call) {
    const mutations = Array.from({ length: 4 }, () => ({ kind: 'put' as const, key: newKey(), value }))
    admit(mutations, 'write')
    return node.router.transactions.write(mutations, deadlineMs)
  },
  transactions: (call: Call) => transact(call, [call.newKey(), call.newKey()]),
  /** Like a delete of the etcd API, it has one key but several steps. */
  updates: (call: Call) => transact(call, [call.newKey()]),
  'transactions on one key': (call: Call) => transact(call, [STORED_KEYS[0]!]),
}

/** Reads and then writes the keys. It is admitted like a transaction of the etcd API. */
function transact({ node, clock, deadlineMs, value, admit }: Call, keys: Key[]): Promise<void> {
  const { admission, transactions } = node.router
  admit(keys, 'write')
  const committed = runTransaction(
    { ...transactionHost(node, clock, deadlineMs), commit: (change) => transactions.commit(change, deadlineMs) },
    'serializable',
    async (view) => {
      await Promise.all(keys.map((key) => view.get(key)))
      for (const key of keys) view.write(key, value)
    },
  )
  return admission.during(committed)
}

/** Each makes one resource of every machine scarce, so that a few calls a second use it up. */
const BOTTLENECKS = {
  /** A leader takes 20 ms for each operation, whether or not its caller still waits. */
  CPU({ machines }: VirtualCluster) {
    const { execute } = MultiRaftHost.prototype
    onTestFinished(() => void Object.assign(MultiRaftHost.prototype, { execute }))
    MultiRaftHost.prototype.execute = function (this: MultiRaftHost, request, ...rest) {
      const run = () => execute.call(this, request, ...rest)
      const reads = 'keys' in request ? request.keys.length : Number(request.kind === 'scan')
      const operations = request.kind === 'write' ? request.count : reads
      if (operations === 0 || request.rangeId === SYSTEM_RANGE_ID) return run()
      const { clock, cpu } = machines.find(({ replicas }) => replicas.includes(this.replica(SYSTEM_RANGE_ID)!))!
      clock.after(cpu.charge(20 * operations), run)
    }
  },
  /** A key commits one transaction per sync. */
  key: (cluster: VirtualCluster) => delaySyncs(cluster, 40),
  link({ machines, network }: VirtualCluster) {
    for (const { address } of machines) network.narrowHost(address, 1_250)
  },
  disk({ machines }: VirtualCluster) {
    for (const machine of machines) machine.diskBytesPerMs = 2_500
  },
}

function delaySyncs({ machines }: VirtualCluster, ms: number): void {
  for (const machine of machines) machine.syncExtraMs = ms
}

interface Row {
  readonly workload: keyof typeof WORKLOADS
  readonly bottleneck?: keyof typeof BOTTLENECKS
  readonly bytes: number
  readonly ranges: number
  readonly timeoutMs?: number
  /** The rate of the burst, as a multiple of the capacity. Default: 4. */
  readonly times?: number
  /** The least goodput in the burst, as a fraction of the capacity. Default: 0.5. */
  readonly goal?: number
  /** A node hands its leaderships over if its syncs keep taking longer. Default: as in production. */
  readonly slowSyncMs?: number
}

async function start({ workload, bottleneck, bytes, ranges, slowSyncMs = defaultStoreLimits.slowSyncMs }: Row) {
  const limits = {
    store: { ...defaultStoreLimits, slowSyncMs },
    // A full-sized memtable would put off its flush until after the capacity has been measured.
    ...(bottleneck === 'disk' && { stateFlushBytes: 256 << 10 }),
  }
  const cluster = new VirtualCluster({ seed: SEED, runTurns: eventLoopTurns, ranges, limits, segmentBytes: 2 << 20 })
  const { machines } = cluster
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  const value = new Uint8Array(bytes)
  const store = (key: Key) => promised((done) => machines[0]!.node!.router.put(key, value, 60_000, done))
  await cluster.settle(mapLimited(STORED_KEYS, 4, store), 30_000)
  // The flushes of the stored keys must not meet the slow disk.
  if (bottleneck === 'disk') await cluster.clock.run(3_000)
  if (bottleneck !== undefined) BOTTLENECKS[bottleneck](cluster)

  const random = cluster.fork()
  let serial = 0
  const storedKey = (): Key => STORED_KEYS[random.below(STORED_KEYS.length)]!
  const newKey = (): Key => storedKey() + serial++
  const call = async (timeoutMs: number, gateways: number, kind: Row['workload']): Promise<unknown> => {
    const { node, clock } = machines[random.below(gateways)]!
    // A paused machine gets its calls when it resumes.
    await sleep(clock, 1)
    const admit: Call['admit'] = (keys, kind) => {
      const refusal = node!.router.admission.tryAdmit(keys, kind, timeoutMs)
      if (refusal !== undefined) throw refusal
    }
    return WORKLOADS[kind]({
      node: node!,
      clock,
      deadlineMs: clock.now() + timeoutMs,
      value,
      storedKey,
      newKey,
      admit,
    })
  }
  /** A client that spreads its calls over the first `gateways` nodes. */
  const client = (timeoutMs = TIMEOUT_MS, gateways = 1, kind = workload) =>
    new OpenLoopLoad(cluster, () => call(timeoutMs, gateways, kind), timeoutMs)
  return { cluster, client }
}

async function startAndMeasure(row: Row) {
  const { cluster, client } = await start(row)
  const gateways = cluster.machines.length
  // A change of leader may take longer than a row's short timeout.
  const capacity = await client(TIMEOUT_MS, gateways).measureCapacity(8, 5_000)
  return { cluster, load: client(row.timeoutMs, gateways), capacity }
}

/** Offers half of the capacity, a burst, and half again. Ten seconds later, every call must succeed. */
async function survivesBurst(row: Row): Promise<void> {
  const { times = 4, goal = 0.5, timeoutMs = TIMEOUT_MS } = row
  const { cluster, load, capacity } = await startAndMeasure(row)
  const before = await load.run(capacity / 2, 3_000)
  const onset = await load.run(times * capacity, 10_000)
  const burst = await load.run(times * capacity, 10_000)
  const recovery = await load.run(capacity / 2, 10_000)
  load.offer(capacity / 2, 5_000)
  await cluster.clock.run(5_000 + timeoutMs)
  const after = load.takeOutcomes()
  const { ok = 0, OVERLOADED: refused = 0, ...timedOut } = burst
  // The second half counts, unless flushes can take up a slow disk for all of it (decision 0007).
  const goodput = (row.bottleneck === 'disk' ? (onset.ok! + ok) / 20 : ok / 10) / capacity
  const report = JSON.stringify({ capacity, before, onset, burst, recovery, after })
  expect([Object.keys(before), Object.keys(after)], report).toEqual([['ok'], ['ok']])
  expect(goodput, report).toBeGreaterThanOrEqual(goal)
  const timeouts = Object.values(timedOut).reduce((sum, count) => sum + count, 0)
  // Transactions that wait for a busy key are in no lane, so they are not refused.
  if (row.bottleneck !== 'key') expect(refused, report).toBeGreaterThan(timeouts)
  expect(after.ok, report).toBeGreaterThanOrEqual(Math.floor((5 * capacity) / 2))
  expect(cluster.failures).toEqual([])
}

const TITLE = '$workload of $bytes bytes in $ranges ranges survive a burst with the $bottleneck as the limit'

test.for<Row>([
  { workload: 'puts', bottleneck: 'link', bytes: 100_000, ranges: 1, times: 2, goal: 0.8 },
  { workload: 'gets', bottleneck: 'CPU', bytes: 100, ranges: 1 },
  { workload: 'scans', bottleneck: 'CPU', bytes: 100, ranges: 1 },
  { workload: 'batches', bottleneck: 'CPU', bytes: 100, ranges: 16, goal: 0.7 },
  { workload: 'updates', bottleneck: 'CPU', bytes: 100, ranges: 16, goal: 0.7 },
])(TITLE, { timeout: 120_000 }, survivesBurst)

test.for<Row>([
  { workload: 'puts', bottleneck: 'CPU', bytes: 100, ranges: 1 },
  { workload: 'puts', bottleneck: 'CPU', bytes: 100, ranges: 64 },
  { workload: 'puts', bottleneck: 'link', bytes: 100_000, ranges: 16, goal: 0.8 },
  { workload: 'puts', bottleneck: 'disk', bytes: 100_000, ranges: 4, goal: 0.7 },
  { workload: 'gets', bottleneck: 'link', bytes: 100_000, ranges: 4 },
  { workload: 'scans', bottleneck: 'link', bytes: 50_000, ranges: 4 },
  { workload: 'batches', bottleneck: 'link', bytes: 25_000, ranges: 16 },
  { workload: 'batches', bottleneck: 'disk', bytes: 25_000, ranges: 16, times: 2, goal: 0.33 },
  { workload: 'transactions', bottleneck: 'CPU', bytes: 100, ranges: 16 },
  { workload: 'transactions', bottleneck: 'disk', bytes: 50_000, ranges: 4, goal: 0.33 },
  { workload: 'transactions on one key', bottleneck: 'key', bytes: 100, ranges: 1, goal: 0.6 },
])(TITLE, { tags: 'nightly', timeout: 300_000 }, survivesBurst)

const TIMEOUT_TITLE = `${TITLE}, and a timeout of $timeoutMs ms`
const SHORT = { ranges: 1, times: 2, goal: 0.7, timeoutMs: 1_000 }

test.for<Row>([{ workload: 'gets', bottleneck: 'CPU', bytes: 100, ...SHORT }])(TIMEOUT_TITLE, survivesBurst)

test.for<Row>([
  { workload: 'gets', bottleneck: 'link', bytes: 30_000, ...SHORT },
  { workload: 'puts', bottleneck: 'CPU', bytes: 100, ...SHORT },
  { workload: 'puts', bottleneck: 'CPU', bytes: 100, ranges: 1, goal: 0.7, timeoutMs: 10_000 },
])(TIMEOUT_TITLE, { tags: 'nightly' }, survivesBurst)

/** A load that is slow for a while, but that the cluster can serve in half of its timeout. */
interface ServableRow extends Row {
  readonly name: string
  offer(load: OpenLoopLoad, world: Awaited<ReturnType<typeof start>>): Promise<unknown>
}

const slowSyncsFor3s: ServableRow['offer'] = async (load, { cluster }) => {
  load.offer(100, 7_000)
  await cluster.clock.run(1_500)
  delaySyncs(cluster, 400)
  await cluster.clock.run(3_000)
  delaySyncs(cluster, 0)
}

function stepInLoad(syncMs: number, perSec: number): ServableRow['offer'] {
  return async (load, { cluster, client }) => {
    delaySyncs(cluster, syncMs)
    // Placement moves leaders in the first seconds, and on such a disk that pauses the writes.
    await client().run(10, 25_000)
    load.offer(perSec, 4_000)
  }
}

const PUTS = { workload: 'puts', bytes: 100, ranges: 1 } as const

// These need no control without admission, because admission can only refuse.
test.for<ServableRow>([
  { name: 'syncs take 400 ms for 3 s', ...PUTS, ranges: 8, offer: slowSyncsFor3s },
  { name: 'puts rise twentyfold on a slow disk', ...PUTS, offer: stepInLoad(300, 200) },
  {
    name: 'batches rise tenfold on a slow disk',
    ...PUTS,
    workload: 'batches',
    ranges: 16,
    offer: stepInLoad(150, 100),
  },
  {
    name: 'nine seconds of work may take a minute',
    ...PUTS,
    bottleneck: 'CPU',
    timeoutMs: 60_000,
    offer: async (load) => load.offer(150, 3_000),
  },
  {
    name: 'a slow disk makes most calls of a busier client time out',
    ...PUTS,
    // On such a disk, a change of leader alone would take more than half of the timeout.
    slowSyncMs: 1_000,
    async offer(load, { cluster, client }) {
      client(1_000).offer(200, 20_000)
      load.offer(40, 20_000)
      for (let step = 1; step <= 10; step++) {
        delaySyncs(cluster, 55 * step)
        await cluster.clock.run(1_000)
      }
    },
  },
  ...[50, 1_000, 2_000].map(
    (timeoutMs): ServableRow => ({
      name: `another client times out in ${timeoutMs} ms`,
      ...PUTS,
      offer(load, world) {
        world.client(timeoutMs).offer(100, 7_000)
        return slowSyncsFor3s(load, world)
      },
    }),
  ),
])('at most 1 % of the calls are refused if $name', async (row) => {
  const { timeoutMs = TIMEOUT_MS } = row
  const world = await start(row)
  const load = world.client(timeoutMs)
  await row.offer(load, world)
  await world.cluster.clock.run(12_000)
  const { ok = 0, OVERLOADED: refused = 0, ...timedOut } = load.takeOutcomes()
  expect(timedOut).toEqual({})
  expect(refused).toBeLessThanOrEqual(ok / 100)
  expect(load.slowestMs).toBeGreaterThan(500)
  expect(load.slowestMs).toBeLessThanOrEqual(timeoutMs / 2)
})

test.for([
  [600_000, 5_000],
  [10_000, 5_000],
  [1_000, 5_000],
])('a client with a timeout of %i ms does not starve one with %i ms', async ([otherMs, usualMs]) => {
  const { client } = await start({ ...PUTS, bottleneck: 'CPU' })
  const [other, usual] = [client(otherMs), client(usualMs)]
  // Each of them offers the whole capacity, so half of it is a fair share.
  other.offer(50, 25_000)
  await usual.run(50, 15_000)
  const outcomes = await usual.run(50, 10_000)
  expect(outcomes).toEqual({ ok: expect.any(Number), OVERLOADED: expect.any(Number) })
  expect(outcomes.ok! / 10).toBeGreaterThan(15)
})

test.for([
  ['a short pause', 800],
  ['an election', 3_000],
] as const)('%s refuses no call at a third of the capacity', { timeout: 120_000 }, async ([, pauseMs]) => {
  const { cluster, load, capacity } = await startAndMeasure({
    workload: 'puts',
    bottleneck: 'CPU',
    bytes: 100,
    ranges: 4,
  })
  const machine = cluster.machines[1]!
  cluster.clock.after(1_000, () => machine.pause())
  cluster.clock.after(1_000 + pauseMs, () => machine.resume())
  expect(await load.run(capacity / 3, 9_000)).toEqual({ ok: expect.any(Number) })
})

test.for([['puts'], ['gets']] as const)('a flood of scans gets no %s refused', { timeout: 120_000 }, async ([kind]) => {
  const { client } = await start({ workload: 'scans', bottleneck: 'CPU', bytes: 100, ranges: 1 })
  client().offer(200, 20_000)
  expect(await client(TIMEOUT_MS, 1, kind).run(4, 20_000)).toEqual({ ok: expect.any(Number) })
})

test.for([16, 64])('a flood of puts for %i ranges does not starve batches', { timeout: 120_000 }, async (ranges) => {
  const { client } = await start({ ...PUTS, bottleneck: 'CPU', ranges })
  const other = client(TIMEOUT_MS, 3, 'batches')
  client(TIMEOUT_MS, 3).offer(500, 25_000)
  await other.run(5, 10_000)
  // Fewer than a third of the puts get through too.
  expect((await other.run(5, 15_000)).ok).toBeGreaterThanOrEqual(5)
})
