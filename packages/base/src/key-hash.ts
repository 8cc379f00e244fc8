import { Buffer } from 'node:buffer'
import { copyKey, type Key, LONG_KEY_BYTES } from './key.js'

/** Holds a key while it is hashed. Reading a joined or sliced string is several times slower. */
const scratch = Buffer.allocUnsafeSlow(8192)
const scratchView = new DataView(scratch.buffer)

const FNV_PRIME = 0x01000193

/** FNV-1a as a signed integer. Stored data depends on it, so it must not change. */
export function fnvOfKey(key: Key): number {
  let hash = 0x811c9dc5 | 0
  const copied = key.length < LONG_KEY_BYTES ? 0 : copyKey(key, scratch, 0)
  for (let i = 0; i < copied; i++) hash = Math.imul(hash ^ scratch[i]!, FNV_PRIME)
  for (let i = copied; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), FNV_PRIME)
  return hash
}

/** Folded FNV-1a of 30 bits, which V8 keeps as a small integer. Collisions are easy to craft. */
export function hashOfKey(key: Key): number {
  const hash = fnvOfKey(key)
  return (hash ^ (hash >>> 16)) & 0x3fffffff
}

/**
 * Not cryptographic, but keys crafted to collide under one seed do not collide under others. It
 * reads the first 8 KiB, which is more than a stored key has. The result must not be stored.
 */
export function seededHashOfKey(key: Key, seed: number): number {
  return seededHashOfBytes(scratchView, 0, copyKey(key, scratch, 0), seed)
}

/** {@link seededHashOfKey} for the key in `[start, end)`. */
export function seededHashOfBytes(bytes: DataView, start: number, end: number, seed: number): number {
  // Two words at a time, because the processor can mix them in parallel.
  let even = seed | 0
  let odd = ~seed
  let at = start
  for (; at + 8 <= end; at += 8) {
    even = mix(even ^ bytes.getInt32(at, true))
    odd = mix(odd ^ bytes.getInt32(at + 4, true))
  }
  let hash = mix(even) ^ odd
  for (; at < end; at++) {
    hash = Math.imul(hash ^ bytes.getUint8(at), FNV_PRIME)
    hash ^= hash >>> 15
  }
  hash = Math.imul(hash, 0x2c1b3c6d)
  return hash ^ (hash >>> 13)
}

/** One round would pass on a change of the highest bit in the same way for every seed. */
function mix(word: number): number {
  const once = Math.imul(word, 0x85ebca6b)
  const twice = Math.imul(once ^ (once >>> 15), 0xc2b2ae35)
  return twice ^ (twice >>> 13)
}

/**
 * Sorts the hashes of the keys, and the keys themselves only if two hashes are equal. A `Set` is
 * slower, because V8 interns every string that it is given.
 */
export function hasDuplicateKey(items: readonly { readonly key: Key }[]): boolean {
  if (items.length <= 2) return items.length === 2 && items[0]!.key === items[1]!.key
  const hashes = new Int32Array(items.length)
  for (let i = 0; i < items.length; i++) hashes[i] = seededHashOfKey(items[i]!.key, 0)
  if (!hasDuplicateHash(hashes)) return false
  return items
    .map(({ key }) => key)
    .sort()
    .some((key, i, sorted) => i > 0 && key === sorted[i - 1])
}

/** Reorders the hashes. */
export function hasDuplicateHash(hashes: Int32Array): boolean {
  hashes.sort()
  for (let i = 1; i < hashes.length; i++) if (hashes[i] === hashes[i - 1]) return true
  return false
}
