import { Buffer } from 'node:buffer'
import { createHash } from 'node:crypto'
import { PROTOCOLS, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { EntryType, sealEntry } from '@cordillera/raft-core'
import { type Descriptor, encodeStoredValue, SafePoint } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { MemoryDisk } from './disk/memory-disk.js'
import { MultiRaftLog } from './log/multi-raft-log.js'
import { decodeManifest, encodeManifest } from './state/changes/change-manifest.js'
import { SortedChangeRun } from './state/changes/sorted-change-run.js'
import { dataKey } from './state/engine/engine-keys.js'
import {
  decodeReplicaRecord,
  decodeStoreRecord,
  encodeReplicaRecord,
  encodeStoreRecord,
  type ReplicaRecord,
} from './state/records.js'
import { SnapshotDecoder, SnapshotEncoder } from './state/snapshots/snapshot-codec.js'

// Encodes samples in every protocol, and compares them with the bytes in `layouts/`. See "Changing
// a layout" in the README of `rpc`.

const descriptor: Descriptor = {
  rangeId: 7,
  start: 'a',
  end: null,
  epoch: { version: 3, confVersion: 2 },
  replicas: [],
}
const applied = { replicaId: 4, appliedIndex: 300, appliedTerm: 5, metadataChecksum: 6, descriptor }
const records: Record<ReplicaRecord['kind'], ReplicaRecord> = {
  live: { kind: 'live', ...applied },
  installing: { kind: 'installing', ...applied, clears: { start: 'a', end: 'b' } },
  removed: { kind: 'removed', replicaId: 4 },
}

/** Returns the hash of the first segment. */
async function writeLog(protocol: number): Promise<Uint8Array> {
  const clock = new ManualClock()
  const disk = new MemoryDisk({ clock })
  const log = await clock.run(MultiRaftLog.open({ disk, clock, logger: silentLogger, segmentBytes: 1 << 14 }))
  const group = log.createGroup(4)
  group.append([sealEntry(2, 1, EntryType.command, Buffer.alloc(20), protocol)], { term: 2, vote: 4, commitIndex: 1 })
  await clock.run(log.flush())
  const segment = disk.contents(disk.lastWrittenThrough!.name)
  return createHash('sha256').update(segment).digest()
}

it.each(PROTOCOLS)('writes the recorded bytes of protocol %i, and reads them', async (protocol) => {
  const lines: string[] = []
  function recorded(name: string, bytes: Uint8Array): Uint8Array {
    lines.push(`${name} ${Buffer.from(bytes).toString('hex')}\n`)
    return bytes
  }
  for (const record of Object.values(records))
    decodeReplicaRecord(recorded(record.kind, encodeReplicaRecord(record, protocol)))
  decodeStoreRecord(
    recorded(
      'store',
      encodeStoreRecord({ count: 2, digest: 3, safePoint: SafePoint.of(2 ** 40), historyEnd: 2 ** 41 }, protocol),
    ),
  )

  const [encoder, decoder] = [new SnapshotEncoder(protocol), new SnapshotDecoder()]
  decoder.add(recorded('snapshot head', encoder.head({ descriptor, index: 300, term: 5, safePoint: SafePoint.of(9) })))
  decoder.add(recorded('snapshot rows', encoder.rows(0, [[dataKey('k'), encodeStoredValue(8, Buffer.from('v'))]])))
  decoder.add(recorded('snapshot end', encoder.end()))
  expect(decoder.isComplete).toBe(true)

  const run = new SortedChangeRun(3)
  for (const type of ['del', 'expire', 'put'] as const)
    run.add({ type, key: type, version: 8, value: Buffer.from('v') })
  run.put({ put: (key, row) => recorded(`changes ${key}`, row) }, protocol)
  const limits = { watchHistoryMs: 5, watchHistoryBytesMax: 6 }
  const gaps = [{ start: 'a', end: 'b', since: 4, through: 7 }]
  const former = [{ start: 'a', end: 'c', since: 3, through: 8, rangeId: 5, gaps }]
  const manifest = { limits, collected: 2, keptAfter: 9, gaps, former, runs: [run] }
  expect(decodeManifest(recorded('change manifest', encodeManifest(manifest, protocol)))).toEqual(manifest)

  recorded('log', await writeLog(protocol))
  await expect(lines.join('')).toMatchFileSnapshot(`../layouts/${protocol}.txt`)
})
