import { type Logger, type Random, Semaphore } from '@cordillera/base'
import { defaultReserveBytes, type StoreMonitor } from '@cordillera/replicas'
import type { Disk, StateGarbageCollector } from '@cordillera/storage'

export interface BallastDeps {
  readonly disk: Disk
  readonly logger: Logger
  readonly random: Random
  readonly storeMonitor: Pick<StoreMonitor, 'freeBytes' | 'isShort' | 'isRoomWanted' | 'isLogBlocked'>
  readonly garbageCollector: Pick<StateGarbageCollector, 'compactionBytes'>
}

const NAME = 'reserved-space'
/** Each step is one synced write, which must not hold up the syncs of the log for long. */
const STEP_BYTES = 4 << 20
/** The step for a database that needs less than one full step. */
const SMALL_STEP_BYTES = 256 << 10
/** The ballast only grows while the free space exceeds this multiple of its target size. */
const PLENTY_FACTOR = 2

/**
 * A file that reserves disk space for the store. An administrator may delete it at any time.
 *
 * Opening the state database, flushing deletes and compacting all write before they free space. The
 * ballast is removed when one of them does not fit, or when the log waits for space. While space is
 * plentiful, it grows in small steps to the size that a compaction needs, up to the default
 * reserve. It shrinks with the database.
 */
export class Ballast {
  readonly #deps: BallastDeps
  /** Undefined until the file has been checked. */
  #bytes: number | undefined
  readonly #steps = new Semaphore(1)
  /** The steps of one growth share this, because new buffers would cause garbage collections. */
  #words: Int32Array | undefined

  constructor(deps: BallastDeps) {
    this.#deps = deps
  }

  get bytes(): number {
    return this.#bytes ?? 0
  }

  /** Takes one step. A failed step is retried after the next measurement. */
  onMeasured(volumeBytes: number): void {
    const { storeMonitor, garbageCollector } = this.#deps
    const { freeBytes, isShort, isRoomWanted, isLogBlocked } = storeMonitor
    const bytesMax = defaultReserveBytes(volumeBytes)
    const wantedBytes = Math.min(garbageCollector.compactionBytes, bytesMax)
    const hasPlenty = !isShort && freeBytes > PLENTY_FACTOR * wantedBytes
    const isTooLarge = this.bytes > 2 * wantedBytes + STEP_BYTES
    const isNeeded = (isRoomWanted || isLogBlocked) && this.#bytes !== 0
    const mayGrow = hasPlenty && this.bytes < wantedBytes
    if (!mayGrow) this.#words = undefined
    // If the database has shrunk, releasing the surplus may let the node accept writes again.
    if (isNeeded || (isTooLarge && isShort)) this.#run(() => this.#release())
    else if (isTooLarge || mayGrow) this.#run(() => this.#resize(wantedBytes, bytesMax))
    else if (this.#bytes === undefined) this.#run(() => this.#find())
  }

  #run(step: () => Promise<void>): void {
    if (!this.#steps.isFree) return
    this.#steps.run(step).catch((error) => this.#deps.logger.debug('ballast-unchanged', { error: String(error) }))
  }

  async #find(): Promise<void> {
    this.#bytes = await ballastBytes(this.#deps.disk)
  }

  async #release(): Promise<void> {
    const { disk, logger } = this.#deps
    const bytes = await releaseBallast(disk)
    this.#bytes = 0
    if (bytes > 0) logger.warn('ballast-released', { bytes })
  }

  async #resize(wantedBytes: number, bytesMax: number): Promise<void> {
    const file = await this.#deps.disk.open(NAME, { create: true })
    try {
      this.#bytes = await file.size()
      if (this.#bytes > wantedBytes + STEP_BYTES) {
        await file.truncate(wantedBytes)
        this.#bytes = wantedBytes
      }
      if (this.#bytes >= wantedBytes) return
      const stepBytes = Math.min(wantedBytes < STEP_BYTES ? SMALL_STEP_BYTES : STEP_BYTES, bytesMax - this.#bytes)
      const count = Math.ceil(stepBytes / 4)
      const words = this.#words?.length === count ? this.#words : new Int32Array(count)
      this.#words = words
      fillWithNoise(words, this.#deps.random)
      await file.write([new Uint8Array(words.buffer, 0, stepBytes)], this.#bytes)
      await file.sync()
      this.#bytes += stepBytes
    } finally {
      await file.close()
    }
  }
}

/**
 * A file system can neither compress nor deduplicate the result. Each call has its own seed, so no
 * block repeats within a file, or in the file of another store. The generator is xorshift32, because
 * a call of `random` for each word would hold up the event loop for longer.
 */
function fillWithNoise(words: Int32Array, random: Random): void {
  let word = random.u32() | 1
  for (let i = 0; i < words.length; i++) {
    word ^= word << 13
    word ^= word >>> 17
    word ^= word << 5
    words[i] = word
  }
}

/** Removes the ballast of a closed store if it is larger than the free space. */
export async function makeRoomToOpen(disk: Disk): Promise<void> {
  if ((await disk.freeBytes()) < (await ballastBytes(disk))) await releaseBallast(disk)
}

/** Returns the bytes freed. */
async function releaseBallast(disk: Disk): Promise<number> {
  const bytes = await ballastBytes(disk)
  if (bytes > 0) await disk.remove(NAME)
  return bytes
}

async function ballastBytes(disk: Disk): Promise<number> {
  if (!(await disk.list()).includes(NAME)) return 0
  const file = await disk.open(NAME, { create: false })
  try {
    return await file.size()
  } finally {
    await file.close()
  }
}
