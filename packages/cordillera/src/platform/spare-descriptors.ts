import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import { setTimeout as delay } from 'node:timers/promises'

/**
 * LevelDB may need a log, a manifest and the outputs of two compactions. The rest is for other
 * files that are opened at the same time.
 */
const WANTED = 8
const RETRY_MS = 100

/** Whether the process can open a few more files now. Takes microseconds. */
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
 * Resolves once the process may open a few more files.
 *
 * LevelDB refuses all writes after it has failed to open a file. Waiting is safe, because the Raft
 * log already has everything that is to be written.
 */
export async function awaitSpareDescriptors(): Promise<void> {
  while (!hasSpareDescriptors()) await delay(RETRY_MS)
}

export function isOutOfDescriptors(error: unknown): boolean {
  const { code } = error as { code?: unknown }
  return code === 'EMFILE' || code === 'ENFILE'
}
