import { Buffer } from 'node:buffer'
import {
  badRequest,
  CopyRateLimiter,
  CordilleraError,
  type ErrorCode,
  hasCode,
  keyFromBytes,
  mapLimited,
  shortestBetween,
} from '@cordillera/base'
import type { Cordillera } from '@cordillera/database'
import { KEY_BYTES_MAX, SPLIT_TOLERANCE, VALUE_BYTES_MAX } from '@cordillera/ranges'
import { delay, type ForeignPages, type ForeignSpan, type ReadPages, SystemClock } from '@cordillera/runtime'

export const BYTES = { keyEncoding: 'buffer', valueEncoding: 'buffer' } as const

/** The overhead of a stored row, beyond its key and value. */
const ROW_OVERHEAD_BYTES = 24
/** The next batch is read and sent while the previous one commits. */
const BATCHES_PER_LANE = 2
/** Enough to find the key, which may be too long for an error message. */
const SHOWN_KEY_BYTES_MAX = 64

/** How a copy divides its work. */
interface CopyLimits {
  /** The data that each prepared range receives. */
  readonly rangeBytes: number
  /** Empty ranges merge after five minutes, so only this many are prepared at a time. */
  readonly rangesPerWave: number
  /** Ranges that are filled at once. Each may have another leader. */
  readonly lanes: number
}

const COPY_LIMITS: CopyLimits = {
  /** By default, ranges merge below 16 MiB and split above 64 MiB. */
  rangeBytes: 48 << 20,
  rangesPerWave: 48,
  lanes: 4,
}

interface Wave {
  readonly spans: ForeignSpan[]
  /** Each lies at or shortly before the end of a span. It is no whole key, because viewers see it. */
  readonly boundaries: Buffer[]
}

type Target = Pick<Cordillera<unknown, unknown>, 'batch' | 'presplit'>

/** Copies a source wave by wave: it splits off empty ranges, lets them spread, and fills them. */
export class BulkImporter {
  readonly copied = { entries: 0, bytes: 0 }
  readonly #read: ReadPages
  readonly #target: Target
  readonly #limits: CopyLimits
  readonly #rateLimiter: CopyRateLimiter
  #failure: unknown

  constructor(
    read: ReadPages,
    target: Target,
    limits: Partial<CopyLimits> & { bytesPerSecMax?: number | undefined } = {},
  ) {
    this.#read = read
    this.#target = target
    this.#limits = { ...COPY_LIMITS, ...limits }
    this.#rateLimiter = new CopyRateLimiter(new SystemClock(), limits.bytesPerSecMax)
  }

  /** For a standalone database, which stays in one range. */
  copyInOrder(): Promise<void> {
    return this.#copyAll([{ gte: Buffer.alloc(0) }])
  }

  async copyInWaves(): Promise<void> {
    for (let start: Buffer | undefined = Buffer.alloc(0); start !== undefined;) {
      const { spans, boundaries }: Wave = await this.#planWave(start)
      await this.#target.presplit(boundaries, BYTES).catch((error) => {
        // The ranges will then split as they grow.
        if (!hasCode(error, 'PERMISSION_DENIED') && !hasCode(error, 'UNAVAILABLE')) throw error
      })
      await this.#copyAll(spans)
      start = spans.at(-1)!.lt
    }
  }

  /** Reads the entries, because the source's own estimates count compressed bytes. */
  async #planWave(gte: Buffer): Promise<Wave> {
    const { rangeBytes, rangesPerWave } = this.#limits
    const spans: ForeignSpan[] = []
    const boundaries: Buffer[] = []
    // The last key that must stay before the next boundary.
    let low = gte
    let bytes = 0
    for await (const page of this.#read({ gte })) {
      for (const [key, value] of page) {
        checkEntry(key, value)
        if (bytes >= rangeBytes) {
          boundaries.push(Buffer.from(shortestBetween(keyFromBytes(low), keyFromBytes(key)), 'latin1'))
          if (spans.push({ gte, lt: key }) === rangesPerWave) return { spans, boundaries }
          gte = key
          bytes = 0
        }
        if (bytes < rangeBytes * (1 - SPLIT_TOLERANCE)) low = key
        bytes += ROW_OVERHEAD_BYTES + key.length + value.length
      }
    }
    return { spans: [...spans, { gte }], boundaries }
  }

  /** Even after a failure, no batch is in flight once this settles. */
  async #copyAll(spans: readonly ForeignSpan[]): Promise<void> {
    await mapLimited(spans, this.#limits.lanes, async (span) => {
      const pages = this.#read(span, this.#rateLimiter.stepBytes)
      await Promise.all(Array.from({ length: BATCHES_PER_LANE }, () => this.#write(pages)))
      if (this.#failure !== undefined) throw this.#failure
    })
  }

  async #write(pages: ForeignPages): Promise<void> {
    try {
      for await (const page of pages) {
        if (this.#failure !== undefined) return
        for (const [key, value] of page) checkEntry(key, value)
        const bytes = page.reduce((sum, [key, value]) => sum + key.length + value.length, 0)
        const delayMs = this.#rateLimiter.delayMs(bytes)
        if (delayMs > 0) await delay(delayMs)
        const puts = page.map(([key, value]) => ({ type: 'put' as const, key, value }))
        await this.#target.batch<Buffer, Buffer>(puts, BYTES)
        this.copied.entries += page.length
        this.copied.bytes += bytes
      }
    } catch (error) {
      this.#failure ??= error
    }
  }
}

export function checkBytesPerSec(bytesPerSecMax: number | undefined): void {
  if (bytesPerSecMax === undefined || (typeof bytesPerSecMax === 'number' && bytesPerSecMax >= 1)) return
  throw badRequest('bytesPerSecMax must be a number of at least 1')
}

/** The database would refuse the entry too, but would not say which one it is. */
function checkEntry(key: Buffer, value: Buffer): void {
  if (key.length <= KEY_BYTES_MAX && value.length <= VALUE_BYTES_MAX) return
  const start = key.toString('latin1', 0, SHOWN_KEY_BYTES_MAX)
  const shown = /^[ -~]*$/.test(start) ? JSON.stringify(start) : `0x${key.toString('hex', 0, SHOWN_KEY_BYTES_MAX)}`
  const name = `the key ${shown}${key.length > start.length ? '…' : ''}`
  const tooLarge = (code: ErrorCode, problem: string) =>
    new CordilleraError(code, { detail: `${problem}. Shorten or delete it in the source` })
  throw key.length > KEY_BYTES_MAX
    ? tooLarge('KEY_TOO_LARGE', `${name} has ${key.length} bytes; the limit is ${KEY_BYTES_MAX}`)
    : tooLarge('VALUE_TOO_LARGE', `the value of ${name} has ${value.length} bytes; the limit is ${VALUE_BYTES_MAX}`)
}
