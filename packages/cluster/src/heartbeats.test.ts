import { ManualClock, silentLogger } from '@cordillera/base'
import type { Replicas } from '@cordillera/replicas'
import { Calls } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'
import { expect, it } from 'vitest'
import { HEARTBEAT, type Heartbeat } from './heartbeat-call.js'
import { Heartbeats } from './heartbeats.js'
import type { Load, LoadMeter } from './load-meter.js'

const descriptorOf = (rangeId: number) => ({
  rangeId,
  start: String(rangeId),
  end: null,
  epoch: { version: 1, confVersion: 1 },
  replicas: [{ replicaId: rangeId * 10, nodeId: 1, type: 'voter' as const }],
})

/** Ranges 2 and 3, led here by these replicas. */
function startedHeartbeats(loads: Map<number, Load>) {
  const replicas = [2, 3].map((rangeId) => {
    const core = { appliedIndex: 5, lastIndex: 5, quiescent: false, progressOf: () => undefined }
    return {
      isClosed: false,
      isUsable: true,
      descriptor: descriptorOf(rangeId),
      term: 1,
      replicaId: rangeId * 10,
      core,
    }
  })
  const load = { steadyOf: (rangeId: number) => loads.get(rangeId), splitOf: () => undefined, maxOf: () => 0 }
  let heard: (heartbeat: Heartbeat) => void = () => {}
  const calls = new Calls(1, { isUp: () => false, ask: () => expect.unreachable() })
  calls.handle(HEARTBEAT, (heartbeat) => {
    heard(heartbeat)
    return { resync: false, membership: 'member' }
  })
  const heartbeats = new Heartbeats({
    replicas: { replicas: () => replicas.values() } as unknown as Replicas,
    state: { approximateBytes: async () => 0 } as unknown as StateStore,
    load: load as unknown as LoadMeter,
    calls,
    clock: new ManualClock(),
    logger: silentLogger,
    finder: { nodesOf: () => [1] },
    onAnswer: () => {},
  })
  const beat = async (): Promise<Heartbeat> => {
    const beaten = new Promise<Heartbeat>((resolve) => {
      heard = resolve
    })
    heartbeats.onSecond()
    const heartbeat = await beaten
    // One begins when the one before is over.
    await new Promise(setImmediate)
    return heartbeat
  }
  return { beat, replicas }
}

it('tells small changes of many ranges as one, and a range anew when its load is known', async () => {
  const loads = new Map([[2, { readsPerSec: 300, writesPerSec: 100 }]])
  const { beat } = startedHeartbeats(loads)
  const told = async (): Promise<unknown> => {
    const { ranges, loadDrift } = await beat()
    const rows = ranges.map(({ descriptor, isLoadKnown, readsPerSec }) => [
      descriptor.rangeId,
      isLoadKnown,
      readsPerSec,
    ])
    return [rows, Number(loadDrift.toFixed(3))]
  }
  expect(await told()).toEqual([
    [
      [2, true, 300],
      [3, false, 0],
    ],
    1,
  ])
  loads.set(2, { readsPerSec: 320, writesPerSec: 100 })
  expect(await told()).toEqual([[], 1.05])
  loads.set(3, { readsPerSec: 0, writesPerSec: 0 })
  expect(await told()).toEqual([[[3, true, 0]], 1.05])
  loads.set(2, { readsPerSec: 400, writesPerSec: 100 })
  expect(await told()).toEqual([[[2, true, 400]], 1])
})

it('tells nothing of a range that rests as it was told, and what is new of it once it is another, or has load', async () => {
  const loads = new Map([2, 3].map((rangeId) => [rangeId, { readsPerSec: 0, writesPerSec: 0 }]))
  const { beat, replicas } = startedHeartbeats(loads)
  const told = async (): Promise<number[]> => (await beat()).ranges.map(({ descriptor }) => descriptor.rangeId)
  for (const { core } of replicas) core.quiescent = true
  expect([await told(), await told()]).toEqual([[2, 3], []])
  replicas[0]!.term = 2
  expect([await told(), await told()]).toEqual([[2], []])
  replicas[1]!.descriptor = { ...descriptorOf(3), epoch: { version: 2, confVersion: 1 } }
  expect([await told(), await told()]).toEqual([[3], []])
  loads.set(2, { readsPerSec: 100, writesPerSec: 0 })
  expect([await told(), await told()]).toEqual([[2], []])
})
