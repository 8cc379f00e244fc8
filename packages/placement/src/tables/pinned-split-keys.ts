import { type Key, Semaphore, type Version } from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import type { SystemTable } from '@cordillera/router'
import { retryOnConflict } from './retry-on-conflict.js'

const KEY = systemKey('pins')
/** All pins share one row, which every change rewrites. Beyond this, the oldest are dropped. */
export const PINS_MAX = 256
/** Keeps the row well below the value size limit, even if JSON escapes every byte. */
const PIN_BYTES_MAX = 128 << 10

/**
 * The keys at which users have split ranges. Automatic merges keep these boundaries. All pins share
 * one row, and the oldest are dropped when it is full.
 */
export class PinnedSplitKeys {
  readonly #table: Pick<SystemTable, 'get' | 'put'>
  readonly #writes = new Semaphore(1)
  #known: ReadonlySet<Key> = new Set()
  /** Prevents a slow read from undoing a later write. */
  #version: Version = 0

  constructor(table: Pick<SystemTable, 'get' | 'put'>) {
    this.#table = table
  }

  has(start: Key): boolean {
    return this.#known.has(start)
  }

  async refresh(): Promise<void> {
    const row = await this.#table.get(KEY)
    if (row !== undefined) this.#learn(readPins(row.value), row.version)
  }

  pin(start: Key): Promise<void> {
    return this.#change((pins) => (pins.includes(start) ? pins : withinLimits([...pins, start])))
  }

  unpin(start: Key): Promise<void> {
    return this.#change((pins) => (pins.includes(start) ? pins.filter((one) => one !== start) : pins))
  }

  async #change(change: (pins: readonly Key[]) => readonly Key[]): Promise<void> {
    const write = async (): Promise<void> => {
      const row = await this.#table.get(KEY)
      const pins = readPins(row?.value)
      const next = change(pins)
      this.#learn(next, next === pins ? (row?.version ?? 0) : await this.#table.put(KEY, next, row?.version ?? 0))
    }
    await this.#writes.run(() => retryOnConflict(write))
  }

  #learn(pins: readonly Key[], version: Version): void {
    if (version <= this.#version) return
    this.#version = version
    this.#known = new Set(pins)
  }
}

function withinLimits(pins: readonly Key[]): readonly Key[] {
  const kept = pins.slice(-PINS_MAX)
  while (kept.reduce((bytes, pin) => bytes + pin.length, 0) > PIN_BYTES_MAX) kept.shift()
  return kept
}

function readPins(value: unknown): readonly Key[] {
  return Array.isArray(value) ? value.filter((pin): pin is Key => typeof pin === 'string') : []
}
