import { silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { MemoryDisk } from '@cordillera/storage'
import { expect, it } from 'vitest'
import { replaceSmallFile } from '../small-file.js'
import { PeerAddressFile } from './peer-address-file.js'

const peers = [
  { nodeId: 3, incarnation: 2, peerAddress: 'c:3' },
  { nodeId: 1, incarnation: 1, peerAddress: 'a:1' },
]

/** Waits for any pending write. */
function pass(clock: ManualClock): Promise<void> {
  return clock.run(sleep(clock, 1_000))
}

it('stores peers durably, sorted by id, and only when they change', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const peerFile = new PeerAddressFile(disk, silentLogger)
  expect(await clock.run(peerFile.read())).toEqual([])
  peerFile.save(peers)
  await pass(clock)
  disk.crash({ keep: 'none' })
  const again = new PeerAddressFile(disk, silentLogger)
  expect(await clock.run(again.read())).toEqual([peers[1], peers[0]])
  const { write } = disk.counts
  again.save([...peers].reverse())
  await pass(clock)
  expect(disk.counts.write).toBe(write)
})

it('creates no file for a node without peers', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const peerFile = new PeerAddressFile(disk, silentLogger)
  peerFile.save(await clock.run(peerFile.read()))
  await pass(clock)
  expect(disk.names()).toEqual([])
})

it('treats a malformed file as empty', async () => {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  for (const text of ['', '{', '{}', '[1]', '[{"nodeId":1}]']) {
    await clock.run(replaceSmallFile(disk, 'peers', new TextEncoder().encode(text)))
    const warnings: string[] = []
    const peerFile = new PeerAddressFile(disk, { ...silentLogger, warn: (event) => warnings.push(event) })
    expect(await clock.run(peerFile.read())).toEqual([])
    expect(warnings).toEqual(['peers-not-read'])
  }
})
