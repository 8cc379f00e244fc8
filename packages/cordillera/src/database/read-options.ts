import { CordilleraError } from '@cordillera/base'

/** An option of `get`, `has` and `getEntry`, also on sublevels. */
export interface Staleness {
  /**
   * Read from the nearest replica. The result includes every write that was acknowledged more than
   * this many milliseconds before the call. A snapshot or a transaction takes precedence.
   */
  readonly maxStalenessMs?: number | undefined
}

declare module 'abstract-level' {
  interface AbstractGetOptions<K, V> extends Staleness {}
  interface AbstractHasOptions<K> extends Staleness {}
}

export function checkWholeNumber(name: string, value: number | undefined, min: number): number | undefined {
  if (value === undefined || (Number.isSafeInteger(value) && value >= min)) return value
  throw new CordilleraError('BAD_REQUEST', { detail: `${name} must be a whole number of at least ${min}` })
}
