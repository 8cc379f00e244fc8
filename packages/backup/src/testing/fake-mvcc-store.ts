import { Buffer } from 'node:buffer'
import { setImmediate } from 'node:timers/promises'
import { CordilleraError, type Key, sleep, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { StoreWatch, WriteOperation } from '@cordillera/database'
import type { AccessRecord, KeySpan } from '@cordillera/ranges'
import { isExpired, type ScanEntry, type ScanPlan } from '@cordillera/ranges'
import type { WatchEvent, WatchItem, WatchPlan } from '@cordillera/router'
import { type CreateOptions, createBackup } from '../create.js'
import type { BackupStore } from '../host.js'
import { cutAt } from '../part.js'
import { type RestoreRequest, restoreBackup } from '../restore.js'
import { MemoryBackupHost } from './memory-backup-host.js'

const EPOCH = 1_800_000_000_000_000
export const LOCATION = '/backups'

/** Its wall time agrees with the versions of the stores. */
class EpochClock extends ManualClock {
  override wallMs(): number {
    return EPOCH / 1_000 + this.now()
  }
}

/** A database that keeps every version. Each call takes a millisecond of the test's clock. */
export class FakeMvccStore implements BackupStore {
  isStandalone = false
  openSnapshots = 0
  /** Watches fail at or below this version. */
  compacted = 0
  /** The configuration cannot be read below this version. */
  safePoint = 0
  clockOffsetMs = 0
  boundaries: Key[] = []
  /** Runs before each scan and write, and may fail it. */
  onCall: (name: 'scan' | 'write') => unknown = () => {}
  readonly items: WatchItem[] = []
  readonly presplits: (readonly Key[])[] = []
  readonly resets: KeySpan[] = []
  readonly configWrites: string[] = []
  readonly recorded: Version[] = []
  readonly spans = {
    approximateBytes: async (span: KeySpan) =>
      this.#entries(span).reduce((sum, { value }) => sum + value.length / 2, 0),
    presplit: async (keys: readonly Key[]) => void this.presplits.push(keys),
    resetHistory: async (span: KeySpan) => void this.resets.push(span),
  }
  readonly config: BackupStore['config']
  readonly #clock: ManualClock
  readonly #versions = new Map<Key, (WatchEvent & { version: Version })[]>()
  readonly #users: { users?: string; access?: AccessRecord; changedAt: Version }[] = []
  #last = 0

  constructor(clock: ManualClock, id: string) {
    this.#clock = clock
    this.config = {
      clusterId: id.repeat(32),
      nodeCount: () => 3,
      readConfig: async (at) => {
        if (at < this.safePoint) throw new CordilleraError('SNAPSHOT_EXPIRED')
        const found = this.#users.findLast(({ changedAt }) => changedAt <= at)
        return found === undefined ? `config of ${id}` : JSON.stringify(found)
      },
      writeConfig: async ({ config, isDryRun }) => {
        if (!isDryRun) this.configWrites.push(config)
        return config.includes('"access"') ? ['settings', 'user ada'] : ['settings']
      },
      recordBackup: async (at) => this.recorded.push(at),
      recordFollow: async ({ keyspace, upTo }) => keyspace === null && this.recorded.push(upTo),
    }
  }

  now(): Version {
    this.#last = Math.max(this.#last + 1, EPOCH + Math.floor((this.#clock.now() + this.clockOffsetMs) * 1_000))
    return this.#last
  }

  /** Writes at once. Null deletes. */
  set(values: Record<Key, string | Buffer | null>, expiresAt?: Version, type: 'put' | 'renew' = 'put'): Version {
    const events = Object.entries(values).map(([key, value]) =>
      value === null
        ? { type: 'del' as const, key, value: Buffer.alloc(0) }
        : { type, key, value: Buffer.from(value), expiresAt },
    )
    return this.#commit(events)
  }

  setUsers(users: string): Version {
    const changedAt = this.now()
    this.#users.push({ users, changedAt })
    return changedAt
  }

  setAccess(access: AccessRecord): Version {
    const changedAt = this.now()
    this.#users.push({ access, changedAt })
    return changedAt
  }

  /** `key=value`, and `@expiry` if there is one. */
  dump(at = this.now(), aliveAt = at): string[] {
    return this.#entries({ start: '', end: '\xff' }, at)
      .filter((entry) => !isExpired(entry, aliveAt))
      .map(
        ({ key, value, expiresAt }) =>
          `${key}=${Buffer.from(value).toString('latin1')}${expiresAt ? `@${expiresAt}` : ''}`,
      )
  }

  async openSnapshot() {
    this.openSnapshots++
    return { version: this.now(), close: () => void this.openSnapshots-- }
  }

  splitByRange(span: KeySpan): KeySpan[] {
    return cutAt(span, this.boundaries)
  }

  async scan({ start, end, at, limit, bytesMax, values }: ScanPlan) {
    await sleep(this.#clock, 1)
    await this.onCall('scan')
    const all = this.#entries({ start, end: end! }, at)
    let bytes = 0
    const page = all.filter(({ key, value }, i) => {
      bytes += key.length + (values ? value.length : 0)
      return i === 0 || (i < limit && bytes <= bytesMax)
    })
    return { entries: page, more: page.length < all.length }
  }

  async restore(operations: readonly WriteOperation[]): Promise<Version> {
    await sleep(this.#clock, 1)
    await this.onCall('write')
    const isChanged = ({ key, ifVersion }: WriteOperation) =>
      ifVersion !== undefined && ifVersion !== (this.#entries({ start: key, end: `${key}\0` })[0]?.version ?? 0)
    if (operations.some(isChanged)) throw new CordilleraError('VERSION_MISMATCH')
    return this.#commit(
      operations
        .filter(({ isCheck }) => !isCheck)
        .map(({ key, value, expiresAt }) => ({
          type: value ? 'put' : 'del',
          key,
          value: value ?? Buffer.alloc(0),
          expiresAt,
        })),
    )
  }

  watch({ since = this.now(), start, end, renewals }: WatchPlan): StoreWatch {
    let position = since
    const check = (): void => {
      if (position <= this.compacted) throw new CordilleraError('COMPACTED')
    }
    const isWanted = ({ type, key }: WatchEvent) => key >= start && key < end! && (type !== 'renew' || renewals)
    return {
      started: Promise.resolve()
        .then(check)
        .then(() => since),
      sync: async () => this.now(),
      close: () => {},
      next: async () => {
        await sleep(this.#clock, 20)
        check()
        const items = this.items.filter(({ version }) => version > position)
        position = this.now()
        const seen = items.map(({ version, events }) => ({ version, events: events.filter(isWanted) }))
        return [...seen, { version: position, events: [] }]
      },
    }
  }

  #commit(events: readonly WatchEvent[]): Version {
    const version = this.now()
    this.items.push({ version, events })
    for (const event of events)
      this.#versions.set(event.key, [...(this.#versions.get(event.key) ?? []), { ...event, version }])
    return version
  }

  #entries({ start, end }: KeySpan, at = this.now()): ScanEntry[] {
    const keys = [...this.#versions.keys()].filter((key) => key >= start && key < end).sort()
    return keys.flatMap((key) => {
      const found = this.#versions.get(key)!.findLast(({ version }) => version <= at)
      return found === undefined || found.type === 'del' || isExpired(found, at) ? [] : [found]
    })
  }
}

/** A source database and a machine with backups, on one clock. */
export class BackupFixture {
  readonly clock = new EpochClock()
  readonly host = new MemoryBackupHost(this.clock)
  readonly source = new FakeMvccStore(this.clock, 'a')

  newStore(): FakeMvccStore {
    return new FakeMvccStore(this.clock, 'b')
  }

  /** Advances the clock only when no promise can make progress. */
  async settle<T>(work: Promise<T>): Promise<T> {
    let isSettled = false
    const onSettled = (): void => {
      isSettled = true
    }
    work.then(onSettled, onSettled)
    for (await setImmediate(); !isSettled; await setImmediate()) {
      if (!this.clock.step()) throw new Error('the work waits for nothing')
    }
    return work
  }

  pass(ms: number): Promise<void> {
    return this.settle(sleep(this.clock, ms))
  }

  backUp(options: Partial<CreateOptions> = {}, store = this.source) {
    return this.settle(createBackup(this.host, store, LOCATION, { part: null, ...options }))
  }

  restore(target: FakeMvccStore, request: Partial<RestoreRequest> = {}, location = LOCATION) {
    return this.settle(
      restoreBackup(this.host, location, target, { part: null, existing: 'refuse', isDryRun: false, ...request }),
    )
  }

  /** The contents of a new database after a restore. */
  async restored(at?: Version, location = LOCATION): Promise<string[]> {
    const target = this.newStore()
    await this.restore(target, { moment: at === undefined ? undefined : { earliest: at, latest: at } }, location)
    return target.dump()
  }

  files(): string[] {
    return [...this.host.paths].flatMap(([path, bytes]) => (bytes === null ? [] : path))
  }

  folders(): Promise<string[]> {
    return this.host.files.list(LOCATION)
  }
}
