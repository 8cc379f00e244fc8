import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import { isOutOfDescriptors } from '@cordillera/base'
import { delay } from './host-timers.js'

/** LevelDB may need a log, a manifest and two compaction outputs. The others are a margin. */
const WANTED = 8
const RETRY_MS = 100

/** Takes microseconds. */
export function hasSpareDescriptors(): boolean {
  const opened: number[] = []
  try {
    while (opened.length < WANTED) opened.push(openSync(devNull, 'r'))
    return true
  } catch (error) {
    if (isOutOfDescriptors(error)) return false
    throw error
  } finally {
    for (const descriptor of opened) closeSync(descriptor)
  }
}

/**
 * LevelDB refuses all writes once it has failed to open a file. Waiting instead is safe, because
 * the Raft log already holds the data.
 */
export async function awaitSpareDescriptors(): Promise<void> {
  while (!hasSpareDescriptors()) await delay(RETRY_MS)
}
