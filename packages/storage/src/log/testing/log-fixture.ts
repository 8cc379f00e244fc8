import { Buffer } from 'node:buffer'
import { silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { ENTRY_HEADER_BYTES, type Entry, EntryType, sealEntry } from '@cordillera/raft-core'
import { MemoryDisk } from '../../disk/memory-disk.js'
import { MultiRaftLog, type MultiRaftLogOptions } from '../multi-raft-log.js'

export interface Fixture {
  readonly clock: ManualClock
  readonly disk: MemoryDisk
  log: MultiRaftLog
  readonly options: MultiRaftLogOptions
}

const SMALL = { segmentBytes: 64 * 1024, zeroChunkBytes: 16 * 1024, cacheBytesMax: 64 * 1024 } as const

export async function openFixture(
  overrides: Partial<MultiRaftLogOptions> & { readonly clock?: ManualClock; readonly disk?: MemoryDisk } = {},
): Promise<Fixture> {
  const clock = overrides.clock ?? new ManualClock()
  const disk = overrides.disk ?? new MemoryDisk({ clock })
  const options = { logger: silentLogger, ...SMALL, ...overrides, disk, clock }
  const log = await clock.run(MultiRaftLog.open(options))
  return { clock, disk, log, options }
}

/** Opens a second log on a copy of the disk. */
export async function openCopy(fixture: Fixture, change: (disk: MemoryDisk) => void = () => {}): Promise<Fixture> {
  const clock = new ManualClock()
  const disk = fixture.disk.clone(clock)
  change(disk)
  return openFixture({ ...fixture.options, disk, clock })
}

export function entry(index: number, term: number, payload: string | number = `${index}@${term}`): Entry {
  const bytes =
    typeof payload === 'number' ? Buffer.alloc(ENTRY_HEADER_BYTES + payload, index & 0xff) : withRoom(payload)
  return sealEntry(term, index, EntryType.command, bytes)
}

export function entries(from: number, to: number, term: number, payload?: number): Entry[] {
  const made: Entry[] = []
  for (let index = from; index <= to; index++) made.push(entry(index, term, payload))
  return made
}

function withRoom(payload: string): Buffer {
  return Buffer.concat([Buffer.alloc(ENTRY_HEADER_BYTES), Buffer.from(payload)])
}

export async function readAll(fixture: Fixture, replicaId: number): Promise<Entry[]> {
  const group = fixture.log.groups.get(replicaId)!
  const found: Entry[] = []
  for (let index = group.compactedIndex + 1; index <= group.lastIndex;) {
    let some = group.entries(index, group.lastIndex, 4096)
    if (!some) {
      await fixture.clock.run(group.load(index, group.lastIndex, 16384))
      some = group.entries(index, group.lastIndex, 4096)
    }
    if (!some) throw new Error(`entry ${index} cannot be read`)
    found.push(...some)
    index += some.length
  }
  return found
}

export function terms(found: readonly Entry[]): string {
  return found.map((each) => `${each.index}@${each.term}`).join(' ')
}
