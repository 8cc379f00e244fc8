import type { ByteReader, ByteWriter, Key, Version } from '@cordillera/base'
import { malformed } from '../codec.js'

/**
 * An upper bound on when each key was last deleted: keys hash to cells, and each cell keeps its
 * latest deletion. This lets a transaction notice that a key was created and deleted again after
 * its snapshot. Part of the range's replicated state.
 */
export class DeletionTimes {
  /** Allocated lazily, because most ranges never see a deletion. */
  #cells: Float64Array | undefined

  of(key: Key): Version {
    return this.#cells === undefined ? 0 : this.#cells[cellOf(key)]!
  }

  note(key: Key, version: Version): void {
    this.#cells ??= new Float64Array(CELLS)
    const cell = cellOf(key)
    if (version > this.#cells[cell]!) this.#cells[cell] = version
  }

  /** Returns a new instance with the maximum of each cell. */
  unite(other: DeletionTimes): DeletionTimes {
    const united = new DeletionTimes()
    const [cells, others] = [this.#cells ?? other.#cells, other.#cells ?? this.#cells]
    if (cells !== undefined) united.#cells = cells.map((version, cell) => Math.max(version, others![cell]!))
    return united
  }

  encode(writer: ByteWriter): void {
    const used = [...(this.#cells?.entries() ?? [])].filter(([, version]) => version > 0)
    writer.varint(used.length)
    for (const [cell, version] of used) writer.u8(cell).varint(version)
  }

  static decode(reader: ByteReader): DeletionTimes {
    const times = new DeletionTimes()
    const count = reader.varint()
    if (count > CELLS) throw malformed('deletion times', 'too many cells')
    if (count > 0) times.#cells = new Float64Array(CELLS)
    for (let i = 0; i < count; i++) times.#cells![reader.u8()] = reader.varint()
    return times
  }
}

/** A cell's index must fit in one byte. */
const CELLS = 256

/** Folded FNV-1a. Replicas must agree on it, so a change needs a new dedup table format. */
function cellOf(key: Key): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193)
  return (hash ^ (hash >>> 8) ^ (hash >>> 16) ^ (hash >>> 24)) & (CELLS - 1)
}
