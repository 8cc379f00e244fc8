import type { VersionedValue } from '@cordillera/ranges'
import { type Format, type Formatted, formatValue } from '../encodings/formats.js'
import type { WhileLocked } from '../locks/fencing.js'
import { ON_FOUND } from '../options/call-options.js'
import type { SnapshotOption } from '../store/database-snapshot.js'
import type { ResultOf } from '../store/database-store.js'
import type { Cancellable } from '../waiting.js'

/** The options of a point read, after `abstract-level` has normalized them. */
export interface ReadOptions extends Cancellable, SnapshotOption, WhileLocked {
  readonly valueEncoding: Format
  readonly [ON_FOUND]?: (found: VersionedValue) => void
}

export const isFound = (found: VersionedValue | undefined): boolean => found !== undefined

export function valueIn(format: Format, onFound?: (found: VersionedValue) => void): ResultOf<Formatted | undefined> {
  return (found) => {
    if (found === undefined) return undefined
    onFound?.(found)
    return formatValue(found.value, format)
  }
}
