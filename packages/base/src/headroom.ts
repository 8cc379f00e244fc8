// Lets a large value become a write block, and then a log entry, without a copy. Each step puts its
// header into free bytes in front of the data, the *headroom*.
import { Buffer } from 'node:buffer'

/** Less data is cheap to copy, and its headroom would waste too much of its memory. */
export const HEADROOM_FROM_BYTES = 16 << 10
/** Fits the headers of an entry, a block and a put, with a key of about 400 bytes. */
export const HEADROOM_BYTES = 512

/** The views whose headroom is still free. Each buffer has at most one. */
const free = new WeakSet<Uint8Array>()

/**
 * The memory is not initialized. Once it is filled, it must not change or reach the application,
 * because the log and the memtable may keep it.
 */
export function allocateWithHeadroom(bytes: number): Buffer {
  const data = Buffer.allocUnsafeSlow(HEADROOM_BYTES + bytes).subarray(HEADROOM_BYTES)
  free.add(data)
  return data
}

export function hasHeadroom(data: Uint8Array): boolean {
  return data.length >= HEADROOM_FROM_BYTES && free.has(data)
}

/** Returns the data with `bytes` of its headroom in front, at most once. The result has the rest. */
export function tryClaimHeadroom(data: Uint8Array, bytes: number): Buffer | undefined {
  if (!hasHeadroom(data) || bytes > data.byteOffset) return undefined
  const whole = Buffer.from(data.buffer, data.byteOffset - bytes, bytes + data.length)
  free.delete(data)
  free.add(whole)
  return whole
}
