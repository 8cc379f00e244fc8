import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import { isOutOfDescriptors, type Logger } from '@cordillera/base'
import { delay } from './host-timers.js'

/** LevelDB may need a log, a manifest and two compaction outputs. The others are a margin. */
const WANTED = 8
/** Nothing reports that a descriptor has become free, so the process polls. */
const DESCRIPTOR_POLL_MS = 100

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
export class DescriptorWait {
  /** False while the database opens or closes. A failure then costs nothing, but a wait may never end. */
  isAllowed = false
  readonly #logger: Logger | undefined
  #isShort = false

  constructor(logger: Logger | undefined) {
    this.#logger = logger
  }

  async untilSpare(): Promise<void> {
    while (this.isAllowed && !hasSpareDescriptors()) {
      if (!this.#isShort) this.#logger?.warn('state-descriptors-short')
      this.#isShort = true
      await delay(DESCRIPTOR_POLL_MS)
    }
    this.#isShort = false
  }
}
