import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import { isOutOfDescriptors } from '@cordillera/base'

/** LevelDB may need a log, a manifest and two compaction outputs. The others are a margin. */
const WANTED = 8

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
