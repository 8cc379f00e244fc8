import { Protocol, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { MemoryDisk, type ReplicaRecordStore } from '@cordillera/storage'
import { expect, it, vi } from 'vitest'
import { ReplicaListFile, readReplicaList } from './replica-list-file.js'

function store() {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const replicas = new Map<number, object>()
  const records = { live: replicas, removed: new Set(), isDurable: () => true } as unknown as ReplicaRecordStore
  const warn = vi.fn()
  const replicaList = new ReplicaListFile(disk, { ...silentLogger, warn }, { current: Protocol.first })
  const add = (id: number): void => {
    const members = [{ replicaId: id, nodeId: 1, type: 'voter' }]
    const epoch = { version: 1, confVersion: 1 }
    replicas.set(id, { descriptor: { rangeId: id, start: `${id}`, end: `${id + 1}`, epoch, replicas: members } })
  }
  const listed = async () => {
    await clock.run(sleep(clock, 100))
    return (await clock.run(readReplicaList(disk)))!.replicas.map(({ replicaId }) => replicaId)
  }
  return { disk, warn, records, replicaList, add, listed }
}

it('lists a replica that was created during a write, without waiting for another call', async () => {
  const { records, replicaList, add, listed } = store()
  for (const id of [2, 3]) {
    add(id)
    replicaList.write(records)
  }
  expect(await listed()).toEqual([2, 3])
})

it('puts off a burst of changes in a large store until the next second', async () => {
  const { records, replicaList, add, listed } = store()
  for (let id = 10_000; id < 20_000; id++) add(id)
  replicaList.write(records)
  add(2)
  replicaList.write(records)
  expect((await listed()).length).toBe(10_000)
  replicaList.onSecond(records)
  expect((await listed()).length).toBe(10_001)
})

it('warns once about failed writes, and ends a wait only after one has succeeded', async () => {
  const { disk, warn, records, replicaList, add, listed } = store()
  add(2)
  replicaList.write(records)
  await listed()
  add(3)
  const then = vi.fn()
  replicaList.afterNextWrite(then)
  disk.fail({ operation: 'write', code: 'ENOSPC', times: 2 })
  for (let second = 0; second < 2; second++) {
    replicaList.onSecond(records)
    expect(await listed()).toEqual([2])
  }
  expect(then).not.toHaveBeenCalled()
  expect(warn.mock.calls).toEqual([['replica-list-not-written', { error: expect.stringContaining('ENOSPC') }]])
  replicaList.onSecond(records)
  expect(await listed()).toEqual([2, 3])
  expect(then).toHaveBeenCalledOnce()
})
