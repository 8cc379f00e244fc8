import { silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { MultiRaftHost } from '@cordillera/replicas'
import { RpcEndpoint } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import { expect, it, vi } from 'vitest'
import { IDLE, NO_RATES, type RequestRates } from '../rules/resources.js'
import { HEARTBEAT, type Heartbeat } from './heartbeat-rpc.js'
import type { RangeLoadMeter } from './range-load-meter.js'
import { StoreHeartbeatSender } from './store-heartbeat-sender.js'

const descriptorOf = (rangeId: number) => ({
  rangeId,
  start: String(rangeId),
  end: null,
  epoch: { version: 1, confVersion: 1 },
  replicas: [{ replicaId: rangeId * 10, nodeId: 1, type: 'voter' as const }],
})

/** A node that leads ranges 2 and 3. */
function startedHeartbeats(loads: Map<number, RequestRates>) {
  const replicas = [2, 3].map((rangeId) => {
    const core = { appliedIndex: 5, lastIndex: 5, quiescent: false }
    return {
      isClosed: false,
      isReadyLeader: true,
      lag: { isCaughtUp: (): boolean => true },
      descriptor: descriptorOf(rangeId),
      term: 1,
      replicaId: rangeId * 10,
      core,
    }
  })
  const load = { steadyOf: (rangeId: number) => loads.get(rangeId), splitOf: () => undefined, maxOf: () => 0 }
  let onHeartbeat: (heartbeat: Heartbeat) => void = () => {}
  const rpc = new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() })
  rpc.handle(HEARTBEAT, (heartbeat) => {
    onHeartbeat(heartbeat)
    return { resync: false, membership: 'member' }
  })
  const clock = new ManualClock()
  const sizeOf = vi.fn(async () => ({ bytes: 0, tableBytes: 0, diskBytes: 0 }))
  const bufferEpoch = vi.fn(async () => 0)
  const flusher = { isFlushing: false }
  const heartbeats = new StoreHeartbeatSender({
    identity: { incarnation: 1 },
    replicas: { replicas: () => replicas.values() } as unknown as MultiRaftHost,
    stateStore: {
      sizes: { sizeOf, bufferEpoch, hasDeadCopy: () => false },
      flusher,
      stats: { flushes: 0 },
    } as unknown as StateStore,
    load: load as unknown as RangeLoadMeter,
    resources: { utilization: IDLE, bottlenecks: [] },
    space: {},
    rpc,
    clock,
    logger: silentLogger,
    finder: { nodesOf: () => [1] },
    unreachablePeers: () => [],
    onAnswer: () => {},
  })
  const send = async (): Promise<Heartbeat> => {
    const received = new Promise<Heartbeat>((resolve) => {
      onHeartbeat = resolve
    })
    heartbeats.onSecond()
    const heartbeat = await received
    // Let this heartbeat finish, or the next would be skipped.
    await new Promise(setImmediate)
    return heartbeat
  }
  return { send, replicas, clock, sizeOf, bufferEpoch, flusher }
}

it('reports small load changes as drift, and reports a range again once its load is known', async () => {
  const loads = new Map([[2, { ...NO_RATES, readsPerSec: 300, writesPerSec: 100 }]])
  const { send } = startedHeartbeats(loads)
  const reported = async (): Promise<unknown> => {
    const { ranges, loadDrift } = await send()
    const rows = ranges.map(({ descriptor, isLoadKnown, readsPerSec }) => [
      descriptor.rangeId,
      isLoadKnown,
      readsPerSec,
    ])
    return [rows, Number(loadDrift.toFixed(3))]
  }
  expect(await reported()).toEqual([
    [
      [2, true, 300],
      [3, false, 0],
    ],
    1,
  ])
  loads.set(2, { ...NO_RATES, readsPerSec: 320, writesPerSec: 100 })
  expect(await reported()).toEqual([[], 1.05])
  loads.set(3, { ...NO_RATES, readsPerSec: 0, writesPerSec: 0 })
  expect(await reported()).toEqual([[[3, true, 0]], 1.05])
  loads.set(2, { ...NO_RATES, readsPerSec: 400, writesPerSec: 100 })
  expect(await reported()).toEqual([[[2, true, 400]], 1])
})

it('notices a write to a range that has quiesced again, but does not measure it at once', async () => {
  const loads = new Map([2, 3].map((rangeId) => [rangeId, { ...NO_RATES, readsPerSec: 0, writesPerSec: 0 }]))
  const { send, replicas, clock, sizeOf } = startedHeartbeats(loads)
  for (const { core } of replicas) core.quiescent = true
  await send()
  sizeOf.mockClear()
  replicas[0]!.core.appliedIndex += 1
  replicas[0]!.lag.isCaughtUp = () => false
  replicas[1]!.core.appliedIndex += 100
  expect((await send()).ranges).toMatchObject([{ descriptor: { rangeId: 2 }, behind: [1] }])
  expect(sizeOf.mock.calls).toEqual([[replicas[1]!.descriptor]])
  await clock.run(sleep(clock, 100))
  await send()
  expect(sizeOf).toHaveBeenCalledTimes(2)
})

it('reports an idle range again when a compaction has moved its writes into tables', async () => {
  const loads = new Map([2, 3].map((rangeId) => [rangeId, NO_RATES]))
  const { send, replicas, clock, sizeOf, bufferEpoch } = startedHeartbeats(loads)
  const reported = async (): Promise<number[]> => (await send()).ranges.map(({ bytes }) => bytes)
  for (const { core } of replicas) core.quiescent = true
  const bytes = 20 << 20
  sizeOf.mockResolvedValue({ bytes, tableBytes: 0, diskBytes: 0 })
  expect(await reported()).toEqual([0, 0])
  await clock.run(sleep(clock, 1_000))
  expect([await reported(), sizeOf.mock.calls.length]).toEqual([[], 2])
  sizeOf.mockResolvedValue({ bytes, tableBytes: bytes, diskBytes: bytes })
  bufferEpoch.mockResolvedValue(1)
  expect(await reported()).toEqual([bytes, bytes])
})

it('skips a quiescent range until its term, descriptor or load changes', async () => {
  const loads = new Map([2, 3].map((rangeId) => [rangeId, { ...NO_RATES, readsPerSec: 0, writesPerSec: 0 }]))
  const { send, replicas } = startedHeartbeats(loads)
  const reported = async (): Promise<number[]> => (await send()).ranges.map(({ descriptor }) => descriptor.rangeId)
  for (const { core } of replicas) core.quiescent = true
  expect([await reported(), await reported()]).toEqual([[2, 3], []])
  replicas[0]!.term = 2
  expect([await reported(), await reported()]).toEqual([[2], []])
  replicas[1]!.descriptor = { ...descriptorOf(3), epoch: { version: 2, confVersion: 1 } }
  expect([await reported(), await reported()]).toEqual([[3], []])
  loads.set(2, { ...NO_RATES, readsPerSec: 100, writesPerSec: 0 })
  expect([await reported(), await reported()]).toEqual([[2], []])
})

it('leaves out a range that splits or loses its leader while it is measured', async () => {
  const { send, replicas, sizeOf } = startedHeartbeats(new Map())
  sizeOf.mockImplementationOnce(async () => {
    replicas[0]!.descriptor = { ...descriptorOf(2), epoch: { version: 2, confVersion: 1 } }
    replicas[1]!.isReadyLeader = false
    return { bytes: 0, tableBytes: 0, diskBytes: 0 }
  })
  expect((await send()).ranges).toEqual([])
  expect((await send()).ranges).toMatchObject([{ descriptor: replicas[0]!.descriptor }])
})

it('limits measurements during a flush too, and measures once more when it ends', async () => {
  const { send, replicas, sizeOf, flusher } = startedHeartbeats(new Map())
  const measurementsAfter = async (entries: number): Promise<number> => {
    for (const { core } of replicas) core.appliedIndex += entries
    sizeOf.mockClear()
    await send()
    return sizeOf.mock.calls.length
  }
  flusher.isFlushing = true
  expect(await measurementsAfter(0)).toBe(2)
  expect([await measurementsAfter(1), await measurementsAfter(1), await measurementsAfter(100)]).toEqual([0, 0, 2])
  flusher.isFlushing = false
  expect([await measurementsAfter(0), await measurementsAfter(1)]).toEqual([2, 0])
})
