import { Buffer } from 'node:buffer'
import type { BoundedSpan } from '@cordillera/storage'

/** How well the consecutive parts of a table are compressed. Keys are LevelDB's bytes in Latin-1. */
export interface TableSizes {
  readonly first: string
  readonly parts: readonly (readonly [last: string, diskBytes: number, uncompressedBytes: number])[]
  /** The uncompressed size of the largest block. */
  readonly blockBytes?: number
}

/**
 * Estimates the uncompressed size of a span that takes `diskBytes`. Parts inside the span count
 * first, then those that cross its bounds. Any remaining bytes are in unverified tables, and get
 * the same ratio. The result is unreliable if those are the majority.
 */
export function estimateSize(tables: Iterable<TableSizes>, span: BoundedSpan, diskBytes: number) {
  const [start, end] = [span.start, span.end].map((key) => Buffer.from(key).toString('latin1')) as [string, string]
  const inside = { disk: 0, saved: 0 }
  const crossing = { disk: 0, saved: 0 }
  for (let { first, parts } of tables) {
    if (first >= end || (parts.at(-1)?.[0] ?? '') < start) continue
    for (const [last, disk, uncompressed] of parts) {
      if (first < end && last >= start) {
        const sum = first >= start && last < end ? inside : crossing
        sum.disk += disk
        sum.saved += uncompressed - disk
      }
      first = last
    }
  }
  let bytes = diskBytes
  let left = diskBytes
  for (const { disk, saved } of [inside, crossing]) {
    if (disk > 0) bytes += saved * Math.min(1, left / disk)
    left = Math.max(0, left - disk)
  }
  if (left < diskBytes) bytes += ((bytes - diskBytes) * left) / (diskBytes - left)
  return { bytes: Math.round(bytes), isReliable: left <= diskBytes / 2 }
}
