import { Buffer } from 'node:buffer'

/** The allocator serves smaller buffers quickly, and they hardly count as external memory. */
const SPARE_BYTES_MIN = 16 * 1024
/** A buffer is at most an eighth larger than asked for, which memory budgets can ignore. */
const SIZES_PER_DOUBLING = 8
/** Enough for the frames of one turn. */
const SPARES_PER_SIZE_MAX = 8

/**
 * Lets large buffers with a short life be used again. V8 runs a full garbage collection for every
 * 64 MiB of new buffers, and fresh memory costs a page fault for every 4 KiB.
 *
 * Spares are held weakly, so they are freed no later than they would be without this class. A
 * buffer that is never released is ordinary garbage.
 */
export class SpareBuffers {
  readonly #bySize = new Map<number, WeakRef<ArrayBufferLike>[]>()
  readonly #lent = new WeakSet<ArrayBufferLike>()

  /** The memory is not initialized. A small buffer may be part of Node's pool. */
  allocate(bytes: number): Buffer {
    if (bytes < SPARE_BYTES_MIN) return Buffer.allocUnsafe(bytes)
    const step = 2 ** (31 - Math.clz32(bytes)) / SIZES_PER_DOUBLING
    const size = Math.ceil(bytes / step) * step
    const spares = this.#bySize.get(size) ?? []
    let buffer: ArrayBufferLike | undefined
    while (buffer === undefined && spares.length > 0) buffer = spares.pop()!.deref()
    buffer ??= Buffer.allocUnsafeSlow(size).buffer
    this.#lent.add(buffer)
    return Buffer.from(buffer, 0, bytes)
  }

  /** No view of the memory may be used afterwards. Ignores bytes that came from elsewhere. */
  release(bytes: Uint8Array): void {
    if (bytes.length < SPARE_BYTES_MIN || !this.#lent.delete(bytes.buffer)) return
    const { buffer } = bytes
    const spares = this.#bySize.get(buffer.byteLength) ?? []
    if (spares.length === 0) this.#bySize.set(buffer.byteLength, spares)
    if (spares.length < SPARES_PER_SIZE_MAX) spares.push(new WeakRef(buffer))
  }
}

/** For outgoing frames. The transport releases one when the kernel has taken it. */
export const frameBuffers = new SpareBuffers()
