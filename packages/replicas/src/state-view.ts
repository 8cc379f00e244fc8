import type { CordilleraError, Key, Version } from '@cordillera/base'
import {
  type ApplyView,
  type Descriptor,
  type EntryConditions,
  type IdempotencyRecord,
  spanContains,
  UNREADABLE,
} from '@cordillera/ranges'
import { isReadFailure, type ReplicaState, type StateStore } from '@cordillera/storage'

/** Versions that the current entry's conditions need. Entries apply one at a time. */
const readAhead = new Map<Key, Version>()
/** Idempotency records that the current entry needs, by id and key. */
const recordsAhead = new Map<string, IdempotencyRecord | 'unreadable' | undefined>()

/** The state as `applyEntry` reads it. A class, so that all views share one V8 shape. */
export class StateView implements ApplyView {
  readonly #state: ReplicaState
  readonly #store: StateStore

  constructor(state: ReplicaState, store: StateStore) {
    this.#state = state
    this.#store = store
  }

  get descriptor(): Descriptor {
    return this.#state.descriptor
  }

  get dedupTable(): ReplicaState['dedupTable'] {
    return this.#state.dedupTable
  }

  /**
   * Reads everything that the conditions need, before anything changes. Returns the error of a
   * failed read. If `mustDecide` is set, it marks the value as unreadable instead.
   */
  readAhead({ keys, requests, timestamp }: EntryConditions, mustDecide: boolean): CordilleraError | undefined {
    readAhead.clear()
    recordsAhead.clear()
    for (const { key, id } of requests) {
      if (!spanContains(this.descriptor, key)) continue
      try {
        recordsAhead.set(id + key, this.#store.idempotencyRecordOf(key, id))
      } catch (error) {
        if (!isReadFailure(error)) throw error
        if (!mustDecide) return error
        recordsAhead.set(id + key, 'unreadable')
      }
    }
    for (const key of keys) {
      if (!spanContains(this.descriptor, key)) continue
      try {
        readAhead.set(key, this.#store.versionOf(key, timestamp))
      } catch (error) {
        if (!isReadFailure(error)) throw error
        if (!mustDecide) return error
        readAhead.set(key, UNREADABLE)
      }
    }
    return undefined
  }

  versionOf(key: Key, at: Version): Version {
    return readAhead.get(key) ?? this.#store.versionOf(key, at)
  }

  endOf(key: Key, at: Version): Version {
    if (readAhead.get(key) === UNREADABLE) return 0
    const { expiresAt = 0 } = this.#store.get(key) ?? {}
    return expiresAt <= at ? expiresAt : 0
  }

  idempotencyRecordOf(key: Key, id: string): IdempotencyRecord | 'unreadable' | undefined {
    return recordsAhead.get(id + key)
  }
}
