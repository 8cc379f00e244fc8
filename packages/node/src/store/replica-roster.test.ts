import { ManualClock, Protocol, silentLogger, sleep } from '@cordillera/base'
import { MemoryDisk, type StateStore } from '@cordillera/storage'
import { expect, it } from 'vitest'
import { RosterFile, readRoster } from './replica-roster.js'

it('lists a replica that was created during a write, without waiting for another call', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const replicas = new Map<number, object>()
  const state = { replicas, removedReplicas: new Set(), isDurable: () => true } as unknown as StateStore
  const roster = new RosterFile(disk, silentLogger, { current: Protocol.first })
  for (const id of [2, 3]) {
    const places = [{ replicaId: id, nodeId: 1, type: 'voter' }]
    const epoch = { version: 1, confVersion: 1 }
    replicas.set(id, { descriptor: { rangeId: id, start: `${id}`, end: `${id + 1}`, epoch, replicas: places } })
    roster.write(state)
  }
  await clock.run(sleep(clock, 1_000))
  expect((await clock.run(readRoster(disk)))?.replicas.map(({ replicaId }) => replicaId)).toEqual([2, 3])
})
