import { Buffer } from 'node:buffer'

/** Memtables charge an entry in a buffer of this size only for its own bytes. */
const SLAB_BYTES = Buffer.poolSize
/** Entries up to this size share a slab, which leaves at most a quarter of it unused. */
const SHARED_BYTES_MAX = SLAB_BYTES / 4

let slab = Buffer.alloc(0)
let usedBytes = 0

/**
 * Returns uninitialized memory for a log entry. Small entries share a slab, because a buffer of its
 * own costs more than the rest of building one. No part of a slab is handed out twice.
 *
 * Node's pool would not do. Entries live until a flush, so on a node that mostly serves reads, each
 * would keep a whole pool of dead replies alive.
 */
export function allocateEntry(bytes: number): Buffer {
  if (bytes > SHARED_BYTES_MAX) return Buffer.allocUnsafeSlow(bytes)
  if (usedBytes + bytes > slab.length) {
    slab = Buffer.allocUnsafeSlow(SLAB_BYTES)
    usedBytes = 0
  }
  usedBytes += bytes
  return slab.subarray(usedBytes - bytes, usedBytes)
}
