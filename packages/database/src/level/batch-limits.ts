// Refuses arrays of operations, chained batches and lists of keys before all their data is copied.
import { hasCode } from '@cordillera/base'
import { KEY_BYTES_MAX } from '@cordillera/ranges'
import { AbstractChainedBatch } from 'abstract-level'
import { BatchMeter, withMeter } from '../encodings/batch-meter.js'
import { type Encodings, keyOf, requireKey } from '../encodings/formats.js'
import { refuseOversized } from '../encodings/oversized-data.js'

/** The members of an operation, or of the options of a call, that this file acts on. */
interface Members {
  readonly type?: string
  readonly key?: unknown
  readonly value?: unknown
  readonly keyEncoding?: unknown
  readonly valueEncoding?: unknown
  readonly sublevel?: unknown
}

/**
 * Meters an array of operations while `abstract-level` encodes it. This mixin must come below the
 * one that defers a batch, because the meter lasts only for the synchronous part of the call.
 */
// biome-ignore lint/suspicious/noExplicitAny: TypeScript requires this signature of a mixin.
export function withBatchLimits<Base extends new (...args: any[]) => object>(base: Base): Base {
  class BatchLimitMixin extends (base as unknown as new (
    ...args: unknown[]
  ) => { batch(...args: unknown[]): unknown }) {
    override batch(...args: unknown[]): unknown {
      const [operations] = args
      if (!Array.isArray(operations)) return super.batch(...args)
      const meter = new BatchMeter()
      meter.count(operations.length, 0)
      const written = withMeter(meter, () => super.batch(...args)) as Promise<void>
      // If a hook's operation was one too many, `abstract-level` would blame the hook.
      return meter.refusal === undefined ? written : written.catch(() => Promise.reject(meter.refusal))
    }
  }
  return BatchLimitMixin as unknown as Base
}

/**
 * Refuses a batch before `batch()` makes its own copy of the operations. While `level` opens, that
 * copy includes their data, so this encodes them once just to learn their size. A hook may still
 * change that size, for example by compressing values.
 */
export function refuseLargeBatch(
  level: Encodings & { readonly status: string },
  operations: readonly Members[],
  options: Members | undefined,
  isHooked: boolean,
): void {
  const meter = new BatchMeter()
  meter.count(operations.length, 0)
  if (level.status !== 'opening' || isHooked) return
  try {
    withMeter(meter, () => {
      for (const operation of operations) encode(level, operation, options)
    })
  } catch (error) {
    // Any other error comes again when the batch runs.
    if (isAboutSize(error)) throw error
  }
}

function encode(level: Encodings, operation: Members, options: Members | undefined): void {
  const given = (name: keyof Members): unknown => (name in operation ? operation : options)?.[name]
  const target = (given('sublevel') ?? level) as Encodings
  target.keyEncoding(given('keyEncoding')).encode(operation.key)
  if (operation.type === 'put')
    refuseOversized(target.valueEncoding(given('valueEncoding')).encode(operation.value).length)
}

function isAboutSize(error: unknown): boolean {
  return hasCode(error, 'BATCH_TOO_LARGE') || hasCode(error, 'VALUE_TOO_LARGE')
}

/** Throws at the first key that is missing, or whose text or bytes are too large. */
export function refuseLargeKeys(level: Encodings, keys: readonly unknown[], options: Members | undefined): void {
  for (const key of keys) {
    requireKey(key)
    const mayBeLarge = (typeof key === 'string' || ArrayBuffer.isView(key)) && (key as string).length > KEY_BYTES_MAX
    if (mayBeLarge) keyOf('', level.keyEncoding(options?.keyEncoding).encode(key))
  }
}

/** The published types of `abstract-level` omit the options of the constructor. */
const BaseBatch: new (
  level: object,
  options: { add: true },
) => {
  get length(): number
  put(key: unknown, value: unknown, options?: object): unknown
  del(key: unknown, options?: object): unknown
  clear(): unknown
  write(options?: object): Promise<void>
  close(): Promise<void>
} = AbstractChainedBatch

/**
 * A chained batch that drops its operations once it is too large. The error waits for `write`, as
 * with a cluster's lower limits, so a caller who catches the errors of `put` writes no partial batch.
 */
export class LimitedBatch extends BaseBatch {
  #meter = new BatchMeter()
  #overflow: { readonly error: unknown; length: number } | undefined

  override get length(): number {
    return this.#overflow?.length ?? super.length
  }

  override put(key: unknown, value: unknown, options?: object): unknown {
    return this.#append(() => super.put(key, value, options))
  }

  override del(key: unknown, options?: object): unknown {
    return this.#append(() => super.del(key, options))
  }

  override clear(): unknown {
    this.#meter = new BatchMeter()
    this.#overflow = undefined
    return super.clear()
  }

  override write(options?: object): Promise<void> {
    const overflow = this.#overflow
    return overflow === undefined ? super.write(options) : this.close().then(() => Promise.reject(overflow.error))
  }

  override close(): Promise<void> {
    this.#overflow = undefined
    return super.close()
  }

  #append(add: () => unknown): this {
    if (this.#overflow !== undefined) {
      this.#overflow.length++
      return this
    }
    const length = super.length + 1
    try {
      withMeter(this.#meter, add)
      this.#meter.count(1, 0)
    } catch (cause) {
      const error = this.#meter.refusal ?? cause
      if (!isAboutSize(error)) throw cause
      super.clear()
      this.#overflow = { error, length }
    }
    return this
  }
}
