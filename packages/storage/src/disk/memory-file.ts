import { Buffer } from 'node:buffer'
import { type Random, unpooledCopy } from '@cordillera/base'
import { SECTOR_BYTES } from './disk.js'

const PAGE_BYTES = 4096
const SECTORS_PER_PAGE = PAGE_BYTES / SECTOR_BYTES

/** The sectors as they were when a sync started. */
export interface MemorySync {
  readonly sectors: Map<number, Buffer>
  readonly size: number
}

/** A file's readable bytes and, by sector, its durable bytes. Zero pages take no memory. */
export class MemoryFile {
  #current = new Map<number, Buffer>()
  #durable = new Map<number, Buffer>()
  #size = 0
  #durableSize = 0
  /** Sectors in the order in which they were first written. */
  #unsynced = new Set<number>()
  /** Sectors whose first write failed. They never become durable, unless the file frees them. */
  readonly #unwritten = new Set<number>()
  /** The sectors from this offset on have not been synced since the file got them. */
  #settledSize = 0
  readonly #syncs = new Set<MemorySync>()

  get size(): number {
    return this.#size
  }

  read(target: Uint8Array, position: number): number {
    const length = Math.max(0, Math.min(target.length, this.#size - position))
    for (let done = 0; done < length;) {
      const at = position + done
      const within = at % PAGE_BYTES
      const count = Math.min(length - done, PAGE_BYTES - within)
      const page = this.#current.get(Math.floor(at / PAGE_BYTES))
      if (page) target.set(page.subarray(within, within + count), done)
      else target.fill(0, done, done + count)
      done += count
    }
    return length
  }

  write(bytes: Uint8Array, position: number): void {
    put(this.#current, bytes, position)
    this.#size = Math.max(this.#size, position + bytes.length)
    const last = Math.floor((position + bytes.length - 1) / SECTOR_BYTES)
    for (let sector = Math.floor(position / SECTOR_BYTES); sector <= last; sector++) this.#unsynced.add(sector)
  }

  truncate(size: number): void {
    truncatePages(this.#current, size)
    this.#size = size
    this.#settledSize = Math.min(this.#settledSize, size)
    for (const sector of this.#unwritten) if (sector * SECTOR_BYTES >= size) this.#unwritten.delete(sector)
  }

  /** Starts to sync the sectors that overlap the byte range. */
  beginSync(from = 0, to = Number.POSITIVE_INFINITY): MemorySync {
    const sectors = new Map<number, Buffer>()
    for (const sector of this.#unsynced) {
      if ((sector + 1) * SECTOR_BYTES > from && sector * SECTOR_BYTES < to) sectors.set(sector, this.#sector(sector))
    }
    for (const sector of sectors.keys()) this.#unsynced.delete(sector)
    const sync = { sectors, size: this.#size }
    this.#syncs.add(sync)
    return sync
  }

  endSync(sync: MemorySync): void {
    if (!this.#syncs.delete(sync)) return
    for (const [sector, bytes] of sync.sectors) this.#persist(sector, bytes)
    this.#settledSize = Math.min(sync.size, this.#size)
    this.#durableSize = sync.size
    truncatePages(this.#durable, sync.size)
  }

  /**
   * After a failed sync, the sectors stay readable but are not synced. Writing them again helps only
   * if they had been synced before. As on ext4, new ones read as zeros once the machine restarts.
   */
  dropSync(sync: MemorySync): void {
    if (!this.#syncs.delete(sync)) return
    for (const sector of sync.sectors.keys())
      if (sector * SECTOR_BYTES >= this.#settledSize) this.#unwritten.add(sector)
  }

  /** After a process crash, the sectors of running syncs count as unsynced again. */
  abandonSyncs(): void {
    for (const sync of this.#syncs) for (const sector of sync.sectors.keys()) this.#unsynced.add(sector)
    this.#syncs.clear()
  }

  crash(keep: 'none' | Random): void {
    const pending = new Map<number, Buffer>()
    for (const sync of this.#syncs) for (const [sector, bytes] of sync.sectors) pending.set(sector, bytes)
    for (const sector of this.#unsynced) pending.set(sector, this.#sector(sector))
    if (keep !== 'none') this.#keepSome(pending, keep)
    this.#current = clonePages(this.#durable)
    this.#size = this.#durableSize
    this.#settledSize = this.#size
    this.#unwritten.clear()
    this.#unsynced = new Set()
    this.#syncs.clear()
  }

  flipBit(offset: number, bit: number): void {
    for (const pages of [this.#current, this.#durable]) {
      const page = pageOf(pages, Math.floor(offset / PAGE_BYTES))
      page[offset % PAGE_BYTES]! ^= 1 << bit
    }
  }

  overwrite(offset: number, bytes: Uint8Array): void {
    put(this.#current, bytes, offset)
    put(this.#durable, bytes, offset)
    this.#size = Math.max(this.#size, offset + bytes.length)
    this.#durableSize = Math.max(this.#durableSize, offset + bytes.length)
    this.#settledSize = Math.max(this.#settledSize, offset + bytes.length)
  }

  truncateDurably(size: number): void {
    this.truncate(size)
    truncatePages(this.#durable, size)
    this.#durableSize = size
  }

  clone(): MemoryFile {
    const copy = new MemoryFile()
    copy.#current = clonePages(this.#current)
    copy.#durable = clonePages(this.#current)
    copy.#size = this.#size
    copy.#durableSize = this.#size
    copy.#settledSize = this.#size
    return copy
  }

  #keepSome(pending: Map<number, Buffer>, random: Random): void {
    const mode = random.below(4)
    const upTo = random.below(pending.size + 1)
    let position = 0
    let end = 0
    for (const [sector, bytes] of pending) {
      const isKept = mode === 1 || (mode === 2 && position < upTo) || (mode === 3 && random.below(2) === 0)
      position++
      if (!isKept) continue
      this.#persist(sector, bytes)
      end = Math.max(end, (sector + 1) * SECTOR_BYTES)
    }
    this.#durableSize = Math.min(Math.max(this.#durableSize, end), Math.max(this.#size, this.#durableSize))
    if (this.#size < this.#durableSize && random.below(2) === 0) {
      this.#durableSize = this.#size
      truncatePages(this.#durable, this.#size)
    }
  }

  #persist(sector: number, bytes: Buffer): void {
    put(this.#durable, this.#unwritten.has(sector) ? ZEROS.subarray(0, SECTOR_BYTES) : bytes, sector * SECTOR_BYTES)
  }

  #sector(sector: number): Buffer {
    const bytes = Buffer.allocUnsafeSlow(SECTOR_BYTES)
    const page = this.#current.get(Math.floor(sector / SECTORS_PER_PAGE)) ?? ZEROS
    const at = (sector % SECTORS_PER_PAGE) * SECTOR_BYTES
    page.copy(bytes, 0, at, at + SECTOR_BYTES)
    return bytes
  }
}

function put(pages: Map<number, Buffer>, bytes: Uint8Array, position: number): void {
  for (let done = 0; done < bytes.length;) {
    const at = position + done
    const number = Math.floor(at / PAGE_BYTES)
    const within = at % PAGE_BYTES
    const chunk = bytes.subarray(done, done + PAGE_BYTES - within)
    if (chunk.length === PAGE_BYTES && ZEROS.equals(chunk)) pages.delete(number)
    else pageOf(pages, number).set(chunk, within)
    done += chunk.length
  }
}

function pageOf(pages: Map<number, Buffer>, number: number): Buffer {
  let page = pages.get(number)
  if (!page) {
    page = Buffer.alloc(PAGE_BYTES)
    pages.set(number, page)
  }
  return page
}

function truncatePages(pages: Map<number, Buffer>, size: number): void {
  const last = Math.floor(size / PAGE_BYTES)
  for (const number of pages.keys()) if (number > last) pages.delete(number)
  pages.get(last)?.fill(0, size % PAGE_BYTES)
}

function clonePages(pages: Map<number, Buffer>): Map<number, Buffer> {
  return new Map(Array.from(pages, ([number, page]) => [number, unpooledCopy(page)]))
}

const ZEROS = Buffer.alloc(PAGE_BYTES)
