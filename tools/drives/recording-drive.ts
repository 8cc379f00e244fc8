import { SeededRandom } from '@cordillera/base'

export const BLOCK_BYTES = 4096
export const ZERO_BLOCK = Buffer.alloc(BLOCK_BYTES)

/** A monotonic clock that all processes share, so that their records can be compared. */
export const nowMs = () => Number(process.hrtime.bigint()) / 1e6

export interface Fault {
  on: 'read' | 'write'
  /** How many requests fail. */
  count: number
  errno: number
  /** Only requests that contain this Latin-1 text fail. */
  holding?: string | undefined
}

export interface Cut {
  /** When the power fails. A flush at this very time does not complete. */
  atMs: number
  /** The chance of each piece in the cache to survive. */
  keptPercent?: number
  /** The unit that the drive writes atomically. */
  pieceBytes?: number
  /** Decides which pieces survive. */
  seed?: number
}

type Write = { atMs: number; offset: number; data: Buffer }
type Flush = { atMs: number; data?: undefined }

/**
 * A drive in memory, with a volatile write cache. It records every write and every flush of the
 * cache, so that any moment of a run can become a power cut afterwards.
 */
export class RecordingDrive {
  readonly bytes: number
  readonly initialBlocks: ReadonlyMap<number, Buffer>
  #record: (Write | Flush)[] = []
  #blocks
  #fault: Fault | undefined
  /** How many requests the latest fault has failed. */
  strikes = 0

  /** `initialBlocks` has the blocks by number. Drives share them, so they never change. */
  constructor(bytes: number, initialBlocks: ReadonlyMap<number, Buffer>) {
    this.bytes = bytes
    this.initialBlocks = initialBlocks
    this.#blocks = new Map(initialBlocks)
  }

  /** Returns the data, or the number of an error. */
  read(offset: number, bytes: number) {
    const data = Buffer.allocUnsafe(Math.max(0, Math.min(bytes, this.bytes - offset)))
    for (let done = 0; done < data.length;) {
      const block = this.#blocks.get(Math.floor((offset + done) / BLOCK_BYTES)) ?? ZERO_BLOCK
      done += block.copy(data, done, (offset + done) % BLOCK_BYTES)
    }
    return this.#strike('read', data) ?? data
  }

  /** Keeps `data` without copying it. Returns the number of an error if the write fails. */
  write(offset: number, data: Buffer) {
    const errno = this.#strike('write', data)
    if (errno !== undefined) return errno
    this.#record.push({ atMs: nowMs(), offset, data })
    store(this.#blocks, offset, data)
    return undefined
  }

  flush() {
    this.#record.push({ atMs: nowMs() })
  }

  /** Replaces the drive's fault. */
  setFault(fault: Fault | undefined) {
    this.#fault = fault
    if (fault !== undefined) this.strikes = 0
  }

  /** Lists the flushes that had anything to write, and how much that was. */
  flushes() {
    const found = []
    let bytes = 0
    for (const { atMs, data } of this.#record) {
      if (data === undefined && bytes > 0) found.push({ atMs, bytes })
      bytes = data === undefined ? 0 : bytes + data.length
    }
    return found
  }

  /** Returns a new drive with all that was flushed, and a part of the cache. */
  cut({ atMs, keptPercent = 0, pieceBytes = BLOCK_BYTES, seed = 1 }: Cut) {
    const blocks = new Map(this.initialBlocks)
    const cache: Write[] = []
    for (const entry of this.#record) {
      if (entry.atMs >= atMs) break
      if (entry.data !== undefined) cache.push(entry)
      else for (const { offset, data } of cache.splice(0)) store(blocks, offset, data)
    }
    const random = new SeededRandom(seed)
    for (const { offset, data } of cache) {
      for (let at = 0; at < data.length; at += pieceBytes) {
        if (random.below(100) < keptPercent) store(blocks, offset + at, data.subarray(at, at + pieceBytes))
      }
    }
    return new RecordingDrive(this.bytes, blocks)
  }

  #strike(on: Fault['on'], data: Buffer) {
    const fault = this.#fault
    if (fault?.on !== on || this.strikes >= fault.count) return undefined
    if (fault.holding !== undefined && !data.includes(fault.holding, 0, 'latin1')) return undefined
    this.strikes++
    return fault.errno
  }
}

function store(blocks: Map<number, Buffer>, offset: number, data: Buffer) {
  for (let done = 0; done < data.length;) {
    const number = Math.floor((offset + done) / BLOCK_BYTES)
    const start = (offset + done) % BLOCK_BYTES
    const piece = data.subarray(done, done + BLOCK_BYTES - start)
    if (piece.length === BLOCK_BYTES) blocks.set(number, piece)
    else {
      const block = Buffer.from(blocks.get(number) ?? ZERO_BLOCK)
      piece.copy(block, start)
      blocks.set(number, block)
    }
    done += piece.length
  }
}
