import { Buffer } from 'node:buffer'
import type { Clock, Random } from '@cordillera/base'
import { PAGE_BYTES } from './bad-sectors.js'
import type { Disk, DiskFile } from './disk.js'
import { MemoryFile } from './memory-file.js'

/** The unsynced data that survives a crash. `all` means that only the process died. */
export type CrashRetention = 'all' | 'none' | Random

export type DiskOperation = Exclude<
  keyof Disk | keyof DiskFile,
  'freeBytes' | 'freeBytesNow' | 'sizeBytes' | 'writeNow' | 'writeThrough' | 'close'
>

export interface DiskFault {
  readonly operation: DiskOperation
  readonly code: 'EIO' | 'ENOSPC' | 'EMFILE'
  /** Default: any file. */
  readonly name?: string
  /** Default: 1. */
  readonly times?: number
}

export interface MemoryDiskOptions {
  readonly clock: Clock
  /** With the default of 0, an operation completes at the end of the turn. */
  readonly latencyMs?: (operation: DiskOperation, bytes: number) => number
  /** Writes beyond this size fail with ENOSPC. */
  readonly capacityBytes?: number
}

type DirectoryChange = (names: Map<string, MemoryFile>) => void

interface InFlightWrite {
  readonly file: MemoryFile
  readonly bytes: Buffer
  readonly position: number
}

/** A position in a file. `begun` counts how often the file was rewritten from its start. */
export interface WrittenAt {
  readonly name: string
  readonly begun: number
  readonly position: number
}

/**
 * A deterministic in-memory disk that can lose power, for tests and the simulator.
 *
 * - As on Linux, bytes stay readable after a failed sync, but no later sync makes them durable.
 * - As on ext4, a sector whose first sync failed reads as zeros after a power failure, even if later
 *   writes and syncs succeeded. Only a truncation gives the file a sound one.
 * - Operations in flight at a crash never complete.
 * - A write fails if the caller changes its chunks before it completes.
 */
export class MemoryDisk implements Disk {
  readonly #clock: Clock
  readonly #latencyMs: (operation: DiskOperation, bytes: number) => number
  readonly #faults: { readonly fault: DiskFault; times: number }[] = []
  #names = new Map<string, MemoryFile>()
  #durableNames = new Map<string, MemoryFile>()
  #changes: DirectoryChange[] = []
  #stalled: (() => void)[] | undefined
  readonly #inFlightWrites = new Set<InFlightWrite>()
  readonly #badPages = new Map<MemoryFile, Set<number>>()
  #crashCount = 0
  /** The position of the last {@link DiskFile.writeThrough} that completed. */
  lastSyncedThrough: WrittenAt | undefined
  /** The position of the last {@link DiskFile.writeThrough}. */
  lastWrittenThrough: WrittenAt | undefined
  /** Counts each file's writes at position 0, as when a segment is recycled. */
  readonly #begun = new Map<string, number>()
  capacityBytes: number
  readonly counts: Record<DiskOperation, number> = {
    list: 0,
    open: 0,
    rename: 0,
    remove: 0,
    syncDirectory: 0,
    size: 0,
    read: 0,
    write: 0,
    sync: 0,
    truncate: 0,
  }

  constructor(options: MemoryDiskOptions) {
    this.#clock = options.clock
    this.#latencyMs = options.latencyMs ?? (() => 0)
    this.capacityBytes = options.capacityBytes ?? Number.POSITIVE_INFINITY
  }

  list(): Promise<string[]> {
    return this.#run('list', '', 0, () => [...this.#names.keys()])
  }

  open(name: string, options: { readonly create: boolean }): Promise<DiskFile> {
    return this.#run('open', name, 0, () => {
      if (options.create && !this.#names.has(name)) {
        const created = new MemoryFile()
        this.#change((names) => names.set(name, created))
      }
      return this.#handle(name, this.#existing(name))
    })
  }

  rename(from: string, to: string): Promise<void> {
    return this.#run('rename', from, 0, () => {
      const file = this.#existing(from)
      this.#change((names) => {
        names.delete(from)
        names.set(to, file)
      })
    })
  }

  remove(name: string): Promise<void> {
    return this.#run('remove', name, 0, () => {
      this.#existing(name)
      this.#change((names) => names.delete(name))
    })
  }

  syncDirectory(): Promise<void> {
    const changes = this.#changes.length
    return this.#run('syncDirectory', '', 0, () => {
      for (const apply of this.#changes.splice(0, changes)) apply(this.#durableNames)
    })
  }

  sizeBytes(): Promise<number> {
    return Promise.resolve(this.capacityBytes)
  }

  freeBytes(): Promise<number> {
    return Promise.resolve(this.freeBytesNow())
  }

  freeBytesNow(): number {
    return Math.max(0, this.capacityBytes - this.usedBytes)
  }

  /**
   * Crashes, and clears faults and stalls. `all` loses nothing, but makes nothing durable either. A
   * `Random` keeps a prefix of the unsynced directory changes. Of each file's unsynced sectors,
   * including writes in flight, it keeps none, all, a prefix or a subset.
   */
  crash(options: { readonly keep: CrashRetention }): void {
    const { keep } = options
    if (keep !== 'none') for (const { file, bytes, position } of this.#inFlightWrites) file.write(bytes, position)
    this.#inFlightWrites.clear()
    if (keep === 'all') {
      for (const file of this.#names.values()) file.abandonSyncs()
    } else {
      const changes = keep === 'none' ? 0 : keep.below(this.#changes.length + 1)
      for (const apply of this.#changes.slice(0, changes)) apply(this.#durableNames)
      this.#changes = []
      for (const file of new Set(this.#durableNames.values())) file.crash(keep)
      this.#names = new Map(this.#durableNames)
    }
    this.#stalled = undefined
    this.#faults.length = 0
    this.#crashCount++
  }

  fail(fault: DiskFault): void {
    this.#faults.push({ fault, times: fault.times ?? 1 })
  }

  clearFaults(): void {
    this.#faults.length = 0
  }

  /** Syncs do not complete until {@link releaseSyncs}. */
  stallSyncs(): void {
    this.#stalled ??= []
  }

  releaseSyncs(): void {
    const stalled = this.#stalled ?? []
    this.#stalled = undefined
    for (const complete of stalled) complete()
  }

  /** This and the next three methods tamper with the disk instantly and durably. */
  flipBit(name: string, offset: number, bit: number): void {
    this.#existing(name).flipBit(offset, bit)
  }

  truncateFile(name: string, size: number): void {
    this.#existing(name).truncateDurably(size)
  }

  overwrite(name: string, offset: number, bytes: Uint8Array): void {
    this.#existing(name).overwrite(offset, bytes)
  }

  place(name: string, bytes: Uint8Array): void {
    const file = new MemoryFile()
    file.overwrite(0, bytes)
    this.#names.set(name, file)
    this.#durableNames.set(name, file)
  }

  /**
   * Gives the page at this offset a bad sector. Reading it fails with EIO. So does writing a part of
   * it, whereas a write of the whole page heals it. A {@link clone} has no bad sectors.
   */
  makeUnreadable(name: string, offset: number): void {
    const file = this.#existing(name)
    this.#badPages.set(file, new Set(this.#badPages.get(file)).add(offset - (offset % PAGE_BYTES)))
  }

  contents(name: string): Buffer {
    const file = this.#existing(name)
    const bytes = Buffer.alloc(file.size)
    file.read(bytes, 0)
    return bytes
  }

  names(): string[] {
    return [...this.#names.keys()].sort()
  }

  /** Returns a copy in which all current bytes are durable. */
  clone(clock: Clock): MemoryDisk {
    const copy = new MemoryDisk({ clock, latencyMs: this.#latencyMs, capacityBytes: this.capacityBytes })
    for (const [name, file] of this.#names) copy.#names.set(name, file.clone())
    copy.#durableNames = new Map(copy.#names)
    return copy
  }

  get usedBytes(): number {
    let bytes = 0
    for (const file of this.#names.values()) bytes += file.size
    return bytes
  }

  #handle(name: string, file: MemoryFile): DiskFile {
    let isClosed = false
    const run = <T>(operation: DiskOperation, bytes: number, action: () => T, onEnd?: () => void): Promise<T> => {
      if (isClosed) return Promise.reject(diskError('EBADF', `${name} is closed`))
      return this.#run(operation, name, bytes, action, onEnd)
    }
    const write = (chunks: readonly Uint8Array[], position: number): Promise<void> => {
      const bytes = Buffer.concat(chunks)
      if (position === 0) this.#begun.set(name, (this.#begun.get(name) ?? 0) + 1)
      const inFlight = { file, bytes, position }
      if (!isClosed) this.#inFlightWrites.add(inFlight)
      const apply = (): void => {
        if (!Buffer.concat(chunks).equals(bytes)) throw diskError('EINVAL', 'a chunk changed while it was written')
        this.#meetBadPages(file, 'write', position, bytes.length)
        const growth = Math.max(0, position + bytes.length - file.size)
        if (growth > 0 && growth > this.freeBytesNow()) throw diskError('ENOSPC', 'the disk is full')
        file.write(bytes, position)
      }
      return run('write', bytes.length, apply, () => this.#inFlightWrites.delete(inFlight))
    }
    const sync = (from?: number, to?: number): Promise<void> => {
      const begun = file.beginSync(from, to)
      return run('sync', 0, () => file.endSync(begun)).catch((error: unknown) => {
        file.dropSync(begun)
        throw error
      })
    }
    return {
      size: () => run('size', 0, () => file.size),
      read: (target, position) =>
        run('read', target.length, () => {
          this.#meetBadPages(file, 'read', position, target.length)
          return file.read(target, position)
        }),
      write,
      writeNow: (bytes, position) => file.write(Buffer.from(bytes), position),
      writeThrough: async (chunks, position) => {
        const at = { name, begun: this.#begun.get(name) ?? 0, position }
        this.lastWrittenThrough = at
        const byteLength = chunks.reduce((sum, chunk) => sum + chunk.length, 0)
        await write(chunks, position)
        await sync(position, position + byteLength)
        this.lastSyncedThrough = at
      },
      sync: () => sync(),
      truncate: (size) => run('truncate', 0, () => file.truncate(size)),
      close: async () => {
        isClosed = true
      },
    }
  }

  #meetBadPages(file: MemoryFile, operation: 'read' | 'write', position: number, bytes: number): void {
    const pages = this.#badPages.get(file)
    if (pages === undefined) return
    for (const page of pages) {
      const end = Math.min(page + PAGE_BYTES, file.size)
      if (end <= position || page >= position + bytes) continue
      if (operation === 'read' || page < position || end > position + bytes) throw diskError('EIO', 'a sector is bad')
      pages.delete(page)
    }
  }

  /**
   * Runs the action after the operation's latency, unless the disk crashes first. An injected fault
   * replaces the action, but not `onEnd`.
   */
  #run<T>(operation: DiskOperation, name: string, bytes: number, action: () => T, onEnd?: () => void): Promise<T> {
    this.counts[operation]++
    const crashCount = this.#crashCount
    const code = this.#takeFault(operation, name)
    return new Promise<T>((resolve, reject) => {
      const complete = (): void => {
        if (crashCount !== this.#crashCount) return
        if (operation === 'sync' && this.#stalled) {
          this.#stalled.push(complete)
          return
        }
        onEnd?.()
        try {
          if (code) throw diskError(code, `${operation} of ${name} failed`)
          resolve(action())
        } catch (error) {
          reject(Object.assign(error as Error, { syscall: operation }))
        }
      }
      const latencyMs = this.#latencyMs(operation, bytes)
      if (latencyMs > 0) this.#clock.after(latencyMs, complete)
      else this.#clock.defer(complete)
    })
  }

  #takeFault(operation: DiskOperation, name: string): string | undefined {
    const position = this.#faults.findIndex(({ fault }) => {
      return fault.operation === operation && (fault.name === undefined || fault.name === name)
    })
    if (position < 0) return undefined
    const pending = this.#faults[position]!
    pending.times--
    if (pending.times === 0) this.#faults.splice(position, 1)
    return pending.fault.code
  }

  #change(apply: DirectoryChange): void {
    apply(this.#names)
    this.#changes.push(apply)
  }

  #existing(name: string): MemoryFile {
    const file = this.#names.get(name)
    if (!file) throw diskError('ENOENT', `no such file: ${name}`)
    return file
  }
}

function diskError(code: string, message: string): Error {
  return Object.assign(new Error(`${code}: ${message}`), { code })
}
