import { Buffer } from 'node:buffer'
import { readAroundBadSectors } from './bad-sectors.js'
import type { Disk, DiskFile } from './disk.js'

/**
 * A write keeps whole pages in memory. Larger ones would waste it, and smaller ones add objects.
 */
const PAGE_BYTES = 16 * 1024
const ZEROS = Buffer.alloc(PAGE_BYTES)

/**
 * A disk that keeps all changes in memory. It starts empty, or with the files of `base`, which it
 * only reads. The caller closes the files of `base`. For simulated faults, see `MemoryDisk`.
 */
export class OverlayDisk implements Disk {
  readonly #files = new Map<string, OverlayFile>()

  /** Opens all wanted files at once, so later renames in `base` do not show. */
  static async over(base: Disk, isWanted: (name: string) => boolean = () => true): Promise<OverlayDisk> {
    const disk = new OverlayDisk()
    for (const name of (await base.list()).filter(isWanted)) {
      const file = await base.open(name, { create: false })
      disk.#files.set(name, new OverlayFile(file, await file.size()))
    }
    return disk
  }

  async list(): Promise<string[]> {
    return [...this.#files.keys()]
  }

  async open(name: string, { create }: { readonly create: boolean }): Promise<DiskFile> {
    if (create && !this.#files.has(name)) this.#files.set(name, new OverlayFile(undefined, 0))
    return this.#existing(name)
  }

  async rename(from: string, to: string): Promise<void> {
    const file = this.#existing(from)
    this.#files.delete(from)
    this.#files.set(to, file)
  }

  async remove(name: string): Promise<void> {
    this.#existing(name)
    this.#files.delete(name)
  }

  async syncDirectory(): Promise<void> {}

  async freeBytes(): Promise<number> {
    return Number.POSITIVE_INFINITY
  }

  freeBytesNow(): number {
    return Number.POSITIVE_INFINITY
  }

  async sizeBytes(): Promise<number> {
    return Number.POSITIVE_INFINITY
  }

  #existing(name: string): OverlayFile {
    const file = this.#files.get(name)
    if (file === undefined) throw Object.assign(new Error(`ENOENT: no such file: ${name}`), { code: 'ENOENT' })
    return file
  }
}

/** A byte comes from its page if there is one, else from the base file, and else is zero. */
class OverlayFile implements DiskFile {
  readonly #base: DiskFile | undefined
  /** All bytes of a page at or after `#size` are zero. */
  readonly #pages = new Map<number, Buffer>()
  /** How much of the base file still shows. Invariant: `#baseBytes <= #size`. */
  #baseBytes: number
  #size: number

  constructor(base: DiskFile | undefined, size: number) {
    this.#base = base
    this.#baseBytes = size
    this.#size = size
  }

  async size(): Promise<number> {
    return this.#size
  }

  async read(target: Uint8Array, position: number): Promise<number> {
    const length = Math.max(0, Math.min(target.length, this.#size - position))
    const first = Math.floor(position / PAGE_BYTES)
    // A page hides the base file, which may have a bad sector there.
    let from = 0
    for (let number = first; number * PAGE_BYTES < position + length; number++) {
      if (!this.#pages.has(number)) continue
      const offset = number * PAGE_BYTES - position
      if (offset > from) await this.#readBase(target.subarray(from, offset), position + from)
      from = Math.min(offset + PAGE_BYTES, length)
    }
    await this.#readBase(target.subarray(from, length), position + from)
    for (let number = first; number * PAGE_BYTES < position + length; number++) {
      const offset = number * PAGE_BYTES - position
      const to = Math.min(PAGE_BYTES, length - offset)
      this.#pages.get(number)?.copy(target, Math.max(0, offset), Math.max(0, -offset), to)
    }
    return length
  }

  async write(chunks: readonly Uint8Array[], position: number): Promise<void> {
    let at = position
    for (const chunk of chunks) {
      for (let done = 0; done < chunk.length;) {
        const number = Math.floor(at / PAGE_BYTES)
        const part = chunk.subarray(done, done + PAGE_BYTES - (at % PAGE_BYTES))
        // The log fills its next segment with zeros, which need no memory.
        const isNeeded = at < this.#baseBytes || !ZEROS.subarray(0, part.length).equals(part)
        const page = this.#pages.get(number) ?? (isNeeded ? await this.#loadPage(number) : undefined)
        page?.set(part, at % PAGE_BYTES)
        done += part.length
        at += part.length
        this.#size = Math.max(this.#size, at)
      }
    }
  }

  /** The bytes show a moment later, once their page is loaded. */
  writeNow(bytes: Uint8Array, position: number): void {
    this.write([bytes], position).catch(() => {})
  }

  writeThrough(chunks: readonly Uint8Array[], position: number): Promise<void> {
    return this.write(chunks, position)
  }

  async truncate(size: number): Promise<void> {
    for (const [number, page] of this.#pages) {
      const keptBytes = size - number * PAGE_BYTES
      if (keptBytes <= 0) this.#pages.delete(number)
      else if (keptBytes < PAGE_BYTES) page.fill(0, keptBytes)
    }
    this.#baseBytes = Math.min(this.#baseBytes, size)
    this.#size = size
  }

  async sync(): Promise<void> {}

  async close(): Promise<void> {}

  async #loadPage(number: number): Promise<Buffer> {
    const page = Buffer.alloc(PAGE_BYTES)
    const wanted = this.#baseBytes - number * PAGE_BYTES
    if (wanted > 0) await readAroundBadSectors(this.#base!, page.subarray(0, wanted), number * PAGE_BYTES)
    // Another write may have loaded the page meanwhile.
    if (!this.#pages.has(number)) this.#pages.set(number, page)
    return this.#pages.get(number)!
  }

  async #readBase(target: Uint8Array, position: number): Promise<void> {
    const wanted = Math.min(target.length, this.#baseBytes - position)
    target.fill(0, wanted > 0 ? await this.#base!.read(target.subarray(0, wanted), position) : 0)
  }
}
