import { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import type { Clock } from '@cordillera/base'
import { type CordilleraNode, readIdentity, readSmallFile, writeIdentity } from '@cordillera/node'
import type { Disk } from '@cordillera/storage'

/**
 * Holds the node's incarnation and a recent durable batch of its log. A node without peers has no
 * other way to notice that its log lost its end, or that an older identity file was restored.
 * Both numbers are lower bounds, so the file is never synced, and is ignored if it is damaged.
 */
export const PROGRESS_FILE = 'progress'
/** Many syncs share one write. The file cannot reveal the loss of batches newer than this. */
const WRITE_DELAY_MS = 100

/** Brings the identity up to date, and returns a batch that the log must have. */
export async function restoreProgress(disk: Disk): Promise<number> {
  const identity = await readIdentity(disk)
  const bytes = Buffer.from((await readSmallFile(disk, PROGRESS_FILE).catch(() => undefined)) ?? [])
  const [incarnation = 0, batch = 0] = bytes.toString().split(' ').map(Number)
  if (identity?.phase !== 'founded' || !bytes.equals(encode(identity.document.clusterId, incarnation, batch))) return 0
  // If an incarnation were reused, new writes would be dropped as retries of old ones.
  if (incarnation > identity.incarnation) await writeIdentity(disk, { ...identity, incarnation })
  return batch
}

/** Returns a function to call whenever entries have become durable. */
export async function trackProgress(disk: Disk, node: CordilleraNode, clock: Clock): Promise<() => void> {
  const file = await disk.open(PROGRESS_FILE, { create: true }).catch(() => undefined)
  let batch = node.durableBatch
  let isScheduled = false
  const write = async (): Promise<void> => {
    isScheduled = false
    await file?.write([encode(node.identity.clusterId, node.identity.incarnation, batch)], 0).catch(() => {})
  }
  await write()
  return () => {
    batch = node.durableBatch
    if (!isScheduled) clock.after(WRITE_DELAY_MS, write)
    isScheduled = true
  }
}

/** The checksum covers the cluster id, so a file left by an earlier store is ignored. */
function encode(clusterId: string, incarnation: number, batch: number): Buffer {
  const text = `${incarnation} ${batch}`
  return Buffer.from(`${text} ${crc32(clusterId + text)}`.padEnd(48))
}
