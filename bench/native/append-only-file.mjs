import { open, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { VALUE_BYTES } from '../support/keys.mjs'
import { median } from '../support/summary.mjs'

/** The disk baseline: one process appends to one file, without replication. */

/** Returns entries per second, at 64 entries per sync. */
export async function appendRate(directory, seconds) {
  const ENTRIES = 64
  const syncs = await append(directory, ENTRIES * VALUE_BYTES, seconds)
  return (syncs.length * ENTRIES * 1_000) / syncs.reduce((sum, ms) => sum + ms, 0)
}

/** Returns the median time to write and sync one entry. */
export async function syncMs(directory) {
  return median(await append(directory, VALUE_BYTES, 2))
}

/** The duration of each write and sync, in milliseconds. */
async function append(directory, bytes, seconds) {
  const path = join(directory, 'append-only')
  const file = await open(path, 'w')
  const block = Buffer.alloc(bytes, 'entry ')
  const durations = []
  const endsAt = performance.now() + seconds * 1_000
  try {
    for (let beganAt = performance.now(); beganAt < endsAt; ) {
      await file.write(block, 0, block.length, durations.length * block.length)
      await file.datasync()
      const endedAt = performance.now()
      durations.push(endedAt - beganAt)
      beganAt = endedAt
    }
    return durations
  } finally {
    await file.close()
    await rm(path)
  }
}
