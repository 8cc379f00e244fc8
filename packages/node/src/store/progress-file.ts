import { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import type { Disk } from '@cordillera/storage'
import { readIdentity, writeIdentity } from '../joining/identity.js'
import { readSmallFile, removeSmallFile } from '../small-file.js'

/**
 * Holds the node's incarnation and the last durable batch of its log that has entries. A node
 * without peers has no other way to notice that its log lost its end, or that an older identity
 * file was restored.
 *
 * Both numbers are lower bounds, so the file is ignored if it is damaged. It needs a sync only when
 * the batch goes back, because a power failure could otherwise bring back the higher one.
 */
const FILE = 'progress'

interface Progress {
  readonly identity: { readonly clusterId: string; readonly incarnation: number }
  readonly durableBatch: number
}

/** Brings the identity up to date, and returns a batch that the log must have. */
export async function restoreProgress(disk: Disk): Promise<number> {
  const identity = await readIdentity(disk)
  const bytes = Buffer.from((await readSmallFile(disk, FILE).catch(() => undefined)) ?? [])
  const [incarnation = 0, batch = 0] = bytes.toString().split(' ').map(Number)
  if (identity?.phase !== 'founded' || !bytes.equals(encode(identity.document.clusterId, incarnation, batch))) return 0
  // If an incarnation were reused, new writes would be dropped as retries of old ones.
  if (incarnation > identity.incarnation) await writeIdentity(disk, { ...identity, incarnation })
  return batch
}

/**
 * Returns a function to call with each batch whose entries have become durable, before they are
 * acknowledged. `knownBatch` is the result of {@link restoreProgress}.
 */
export async function trackProgress(disk: Disk, node: Progress, knownBatch: number): Promise<(batch: number) => void> {
  const file = await disk.open(FILE, { create: true }).catch(() => undefined)
  const { clusterId, incarnation } = node.identity
  const write = (batch: number): void => {
    try {
      file?.writeNow(encode(clusterId, incarnation, batch), 0)
    } catch {
      // The former batch is still a lower bound.
    }
  }
  write(node.durableBatch)
  if (node.durableBatch < knownBatch) await file?.sync().catch(() => {})
  return write
}

/** A repair calls this once it has accepted that the log ends earlier. */
export function forgetProgress(disk: Disk): Promise<void> {
  return removeSmallFile(disk, FILE)
}

/** The checksum covers the cluster id, so a file left by an earlier store is ignored. */
function encode(clusterId: string, incarnation: number, batch: number): Buffer {
  const text = `${incarnation} ${batch}`
  return Buffer.from(`${text} ${crc32(clusterId + text)}`.padEnd(48))
}
