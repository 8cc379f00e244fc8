import { Buffer } from 'node:buffer'
import { type Key, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { type Descriptor, MvccWrite, type ScanPlan } from '@cordillera/ranges'
import { OverlayDisk } from '../../disk/overlay-disk.js'
import { MemoryEngine } from '../engine/memory-engine.js'
import type { NewReplica, ReplicaState } from '../replica-catalog.js'
import { StateStore } from '../state-store.js'

/** A store with replica 1 for `[a, m)` and replica 2 for `[m, ∞)`. */
export class Fixture {
  readonly clock = new ManualClock()
  engine: MemoryEngine
  store!: StateStore

  constructor(writeDelayMs = 0) {
    this.engine = new MemoryEngine({ clock: this.clock, writeDelayMs })
  }

  static async start(writeDelayMs = 0): Promise<Fixture> {
    const fixture = new Fixture(writeDelayMs)
    await fixture.open()
    await fixture.clock.run(
      fixture.store.replicaRecords.create([
        { replicaId: 1, descriptor: descriptor(1, 'a', 'm'), applied: { index: 0, term: 0 } },
        { replicaId: 2, descriptor: descriptor(2, 'm', null), applied: { index: 5, term: 1 } },
      ]),
    )
    return fixture
  }

  async open(memoryBytesMax = 1 << 20, flushPartBytesMax = 1 << 20): Promise<void> {
    const { engine, clock } = this
    this.store = await this.clock.run(
      StateStore.open({
        engine,
        disk: new OverlayDisk(),
        clock,
        logger: silentLogger,
        memoryBytesMax,
        flushPartBytesMax,
      }),
    )
  }

  async reopen(memoryBytesMax?: number, flushPartBytesMax?: number): Promise<void> {
    await this.clock.run(this.store.close())
    this.engine = this.engine.reopen()
    await this.open(memoryBytesMax, flushPartBytesMax)
  }

  /** Applies enough entries that each replica is flushed in its own part. */
  static async startWithTwoParts(): Promise<Fixture> {
    const fixture = await Fixture.start()
    await fixture.reopen(1 << 20, 1000)
    for (let i = 0; i < 300; i++) fixture.apply(1, { [`b${i}`]: 'x' })
    for (let i = 0; i < 300; i++) fixture.apply(2, { [`z${i}`]: 'x' })
    return fixture
  }

  async createReplica(descriptor: Descriptor, replicaId: number, applied: NewReplica['applied']) {
    const [created] = await this.store.replicaRecords.create([{ replicaId, descriptor, applied }])
    return created!
  }

  async crash(): Promise<void> {
    this.engine = this.engine.crash()
    await this.open()
  }

  replica(id: number): ReplicaState {
    return this.store.replicas.get(id)!
  }

  /** Applies one entry: `key: value`, null to delete. */
  apply(id: number, values: Record<Key, string | null>): void {
    const replica = this.replica(id)
    const version = replica.appliedIndex + 1
    const writes = Object.entries(values).map(([key, value]) =>
      MvccWrite.of(key, version, value === null ? undefined : Buffer.from(value)),
    )
    replica.metadata.dedupTable.advance(version)
    this.store.apply(replica, version, 3, writes)
  }

  flush(): Promise<ReadonlyMap<number, number>> {
    return this.clock.run(this.store.flush())
  }

  get(key: Key): string | undefined {
    return text(this.store.get(key)?.value)
  }

  async scan(request: Partial<ScanPlan> = {}): Promise<{ entries: string[]; more: boolean }> {
    return readable(await this.clock.run(this.store.scan({ ...everything, ...request })))
  }
}

export const everything: ScanPlan = {
  start: '',
  end: null,
  at: 0,
  reverse: false,
  limit: 1000,
  bytesMax: 1 << 20,
  values: true,
}

export function descriptor(rangeId: number, start: Key, end: Key | null): Descriptor {
  const replicas = [{ replicaId: rangeId, nodeId: 1, type: 'voter' as const }]
  return { rangeId, start, end, epoch: { version: 1, confVersion: 1 }, replicas }
}

export function text(value: Uint8Array | undefined): string | undefined {
  return value === undefined ? undefined : Buffer.from(value).toString()
}

export function readable({ entries, more }: Awaited<ReturnType<StateStore['scan']>>): {
  entries: string[]
  more: boolean
} {
  return { entries: entries.map(({ key, version, value }) => `${key}@${version}=${text(value)}`), more }
}
