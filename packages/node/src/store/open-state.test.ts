import { ManualClock, silentLogger } from '@cordillera/base'
import { MemoryDisk, RaftLog, type ReplicaState } from '@cordillera/storage'
import { expect, it } from 'vitest'
import { hasLostLog } from './open-state.js'

function replicaAt(appliedIndex: number, version: number): ReplicaState {
  const descriptor = { epoch: { version, confVersion: 1 }, replicas: [{ replicaId: 7, nodeId: 1, type: 'voter' }] }
  return { replicaId: 7, descriptor, appliedIndex, appliedTerm: 1 } as unknown as ReplicaState
}

it('accepts a log without a term only for the new right half of a split', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const log = await clock.run(RaftLog.open({ disk, clock, logger: silentLogger, segmentBytes: 1 << 14 }))
  const group = log.createGroup(7)
  expect(hasLostLog(replicaAt(1, 2), log)).toBe(false)
  expect(hasLostLog(replicaAt(2, 2), log)).toBe(true)
  expect(hasLostLog(replicaAt(1, 1), log)).toBe(true)
  group.markDamaged()
  expect(hasLostLog(replicaAt(1, 2), log)).toBe(true)
})
