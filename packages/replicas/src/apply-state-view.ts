import { assert, type CordilleraError, isPromise, type Key, unpooledCopy, type Version } from '@cordillera/base'
import {
  type ApplyView,
  type Descriptor,
  type EntryConditions,
  type IdempotencyRecord,
  spanContains,
  tryValueHeader,
  UNREADABLE,
  type ValueHeader,
  type ValueToModify,
  type VersionedValue,
} from '@cordillera/ranges'
import { isReadFailure, type ReplicaState, SLOW_READS_AT_ONCE, type StateStore } from '@cordillera/storage'

/**
 * The state as `applyEntry` reads it. An entry with conditions gets its own view, which reads all
 * that they need before anything changes.
 */
export class ApplyStateView implements ApplyView {
  /** The first read that failed. Its value counts as unreadable. */
  failure: CordilleraError | undefined
  readonly #state: ReplicaState
  readonly #store: StateStore
  readonly #conditions: EntryConditions | undefined
  /** The number of reads that have begun. Keys come before idempotency records. */
  #begun = 0
  #versions: Map<Key, Version> | undefined
  /** The expiries of the values that have one. */
  #ends: Map<Key, Version> | undefined
  #modified: Map<Key, ValueToModify> | undefined
  #valueHeaders: Map<Key, ValueHeader> | undefined
  /** By id and key. */
  #records: Map<string, IdempotencyRecord | 'unreadable'> | undefined

  constructor(state: ReplicaState, store: StateStore, conditions?: EntryConditions) {
    this.#state = state
    this.#store = store
    this.#conditions = conditions
  }

  get descriptor(): Descriptor {
    return this.#state.descriptor
  }

  get metadata(): ReplicaState['metadata'] {
    return this.#state.metadata
  }

  /** Returns undefined once everything is read. Otherwise, call it again after the promise. */
  readAhead(): Promise<unknown> | undefined {
    if (this.#conditions === undefined) return undefined
    const { keys, requests } = this.#conditions
    let slow: Promise<void>[] | undefined
    while (this.#begun < keys.length + requests.length && slow?.length !== SLOW_READS_AT_ONCE) {
      const i = this.#begun++
      const read = i < keys.length ? this.#readVersion(keys[i]!) : this.#readRecord(requests[i - keys.length]!)
      if (read === undefined) continue
      slow ??= []
      slow.push(read)
    }
    return slow && Promise.all(slow)
  }

  versionOf(key: Key): Version {
    const version = this.#versions?.get(key)
    assert(version !== undefined, 'an entry declares the keys of its conditions')
    return version
  }

  endOf(key: Key, at: Version): Version {
    const end = this.#ends?.get(key) ?? 0
    return end <= at ? end : 0
  }

  modifiedOf(key: Key): ValueToModify | undefined {
    return this.#modified?.get(key)
  }

  valueHeaderOf(key: Key): ValueHeader | undefined {
    return this.#valueHeaders?.get(key)
  }

  idempotencyRecordOf(key: Key, id: string): IdempotencyRecord | 'unreadable' | undefined {
    return this.#records?.get(id + key)
  }

  #readVersion(key: Key): Promise<void> | undefined {
    if (!spanContains(this.descriptor, key)) return undefined
    try {
      const found = this.#store.read(key)
      if (isPromise(found)) return this.#whenRead(found, key, this.#setVersion)
      this.#setVersion(key, found)
    } catch (error) {
      this.#setVersion(key, this.#unreadable(error))
    }
    return undefined
  }

  #readRecord({ key, id }: EntryConditions['requests'][number]): Promise<void> | undefined {
    if (!spanContains(this.descriptor, key)) return undefined
    try {
      const found = this.#store.idempotency.find(key, id)
      if (isPromise(found)) return this.#whenRead(found, id + key, this.#setRecord)
      this.#setRecord(id + key, found)
    } catch (error) {
      this.#setRecord(id + key, this.#unreadable(error))
    }
    return undefined
  }

  async #whenRead<T>(read: Promise<T>, name: string, set: (name: string, found: T | 'unreadable') => void) {
    set.call(this, name, await read.catch((error) => this.#unreadable(error)))
  }

  #setVersion(key: Key, found: VersionedValue | 'unreadable' | undefined): void {
    if (found !== undefined && this.#conditions!.modified?.has(key)) this.#keepValue(key, found)
    if (typeof found === 'object') this.#keepValueHeader(key, found)
    this.#versions ??= new Map()
    if (found === 'unreadable') this.#versions.set(key, UNREADABLE)
    else if (found?.expiresAt !== undefined) {
      this.#versions.set(key, found.expiresAt <= this.#conditions!.timestamp ? 0 : found.version)
      this.#ends ??= new Map()
      this.#ends.set(key, found.expiresAt)
    } else this.#versions.set(key, found?.version ?? 0)
  }

  /** Keeps only copies of small values, because one small entry can name many large ones. */
  #keepValue(key: Key, found: VersionedValue | 'unreadable'): void {
    this.#modified ??= new Map()
    if (found === 'unreadable') this.#modified.set(key, { version: UNREADABLE, value: undefined })
    else {
      const value = found.value.length > this.#conditions!.modified!.get(key)! ? undefined : unpooledCopy(found.value)
      this.#modified.set(key, { version: found.version, value, expiresAt: found.expiresAt })
    }
  }

  #keepValueHeader(key: Key, { value, version }: VersionedValue): void {
    const header = tryValueHeader(value, version)
    if (header === undefined) return
    this.#valueHeaders ??= new Map()
    this.#valueHeaders.set(key, header)
  }

  #setRecord(name: string, found: IdempotencyRecord | 'unreadable' | undefined): void {
    if (found === undefined) return
    this.#records ??= new Map()
    this.#records.set(name, found)
  }

  #unreadable(error: unknown): 'unreadable' {
    if (!isReadFailure(error)) throw error
    this.failure ??= error
    return 'unreadable'
  }
}
