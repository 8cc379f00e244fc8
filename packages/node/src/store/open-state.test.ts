import { silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { MemoryDisk, MultiRaftLog, type ReplicaState, type StateEngine, type StateStore } from '@cordillera/storage'
import { expect, it, vi } from 'vitest'
import { writeIdentity } from '../joining/identity.js'
import { hasLostLog, markIfEndIsLost, openState, stateDamaged } from './open-state.js'

function replicaAt(appliedIndex: number, version: number): ReplicaState {
  const descriptor = { epoch: { version, confVersion: 1 }, replicas: [{ replicaId: 7, nodeId: 1, type: 'voter' }] }
  return { replicaId: 7, descriptor, appliedIndex, appliedTerm: 1 } as unknown as ReplicaState
}

it('accepts a log without a term only for the new right half of a split', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const log = await clock.run(MultiRaftLog.open({ disk, clock, logger: silentLogger, segmentBytes: 1 << 14 }))
  const group = log.createGroup(7)
  expect(hasLostLog(replicaAt(1, 2), log)).toBe(false)
  expect(hasLostLog(replicaAt(2, 2), log)).toBe(true)
  expect(hasLostLog(replicaAt(1, 1), log)).toBe(true)
  group.markDamaged()
  expect(hasLostLog(replicaAt(1, 2), log)).toBe(true)
})

it('marks a right half with peers if the whole log is lost, because a new log would forget its vote', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const log = await clock.run(MultiRaftLog.open({ disk, clock, logger: silentLogger, segmentBytes: 1 << 14 }))
  const half = replicaAt(1, 2)
  const replicas = [...half.descriptor.replicas, { replicaId: 8, nodeId: 2, type: 'voter' as const }]
  markIfEndIsLost(log, 0, { replicas: [{ replicaId: 7, descriptor: { ...half.descriptor, replicas } }], removed: [] })
  await clock.run(log.close())
  const again = await clock.run(MultiRaftLog.open({ disk, clock, logger: silentLogger, segmentBytes: 1 << 14 }))
  expect(again.groups.get(7)?.damaged).toBe(true)
})

it('reports a broken state database as damage, unless the first start never finished', async () => {
  const clock = new ManualClock()
  const identityDisk = new MemoryDisk({ clock })
  const logger = { ...silentLogger, error: vi.fn() }
  const openEngine = async ({ replace }: { readonly replace: boolean }) => {
    if (!replace) throw stateDamaged('the manifest is empty')
    return {} as StateEngine
  }
  const start = () => clock.run(openState({ identityDisk, openEngine, logger }, async () => ({}) as StateStore))
  await start()
  expect(logger.error).not.toHaveBeenCalled()
  const mark = { protocol: 1, release: '0.1.0' }
  await clock.run(writeIdentity(identityDisk, { phase: 'joining', incarnation: 1, mark, token: '0'.repeat(32) }))
  await start()
  expect(logger.error).toHaveBeenCalledWith('state-damaged', expect.anything())
})
