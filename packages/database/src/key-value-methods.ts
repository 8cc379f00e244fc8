import type { AbstractBatchOptions, AbstractIteratorOptions } from 'abstract-level'
import type { EntryIterator } from './iterators/entry-iterator.js'
import type { CountOptions } from './level/span-options.js'
import type { TypedChainedBatch, TypedLevel } from './level/typed-level.js'
import type {
  Encoded,
  Fixed,
  KeyEncoded,
  Operation,
  Typed,
  TypedOperation,
  ValueEncoded,
} from './options/call-types.js'
import type { EntryOptions } from './options/database-options.js'
import type { DatabaseEntry } from './options/read-options.js'
import type { AddOptions, TouchOptions } from './options/write-options.js'
import type { ObserveOptions, Observer, Session, SessionOptions } from './session.js'
import type { PlainUpdateOptions, UpdateOptions, Updater } from './updates/update-call.js'
import type { Mirror } from './watches/mirror.js'
import type { DatabaseWatch } from './watches/watch.js'
import type { MirrorOptions, WatchOptions } from './watches/watch-options.js'

/** The methods of {@link KeyValueMethods} that `abstract-level` does not have. */
export const ADDED_METHODS = [
  'getEntry',
  'update',
  'add',
  'touch',
  'session',
  'observe',
  'entries',
  'count',
  'watch',
  'mirror',
] as const

/** The methods that `Cordillera` and `Sublevel` have in common. See `Cordillera`. */
export interface KeyValueMethods<KDefault, VDefault> extends TypedLevel<KDefault, VDefault> {
  /**
   * Like `get`, but also returns the version, for use as `ifVersion` in a later write. Returns
   * undefined for an absent key.
   */
  getEntry<K = KDefault, V = VDefault>(
    key: K,
    options: EntryOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): Promise<DatabaseEntry<V> | undefined>
  getEntry<K = KDefault, V = VDefault>(
    key: Fixed<K>,
    options?: Typed<EntryOptions<K, V>, K, V> | null,
  ): Promise<DatabaseEntry<Fixed<V>> | undefined>

  /**
   * Passes the value of a key to `change`, stores the result, and resolves with it. No concurrent
   * write is lost, because `change` runs again if another one came first. So keep it free of side
   * effects. Calls that wait for the same key share one read and one write. A call with
   * `onVersion` shares them with no later call, so its version belongs to its own result.
   *
   * `change` gets its own copy of the value, or undefined for an absent key. If it returns
   * undefined or throws, this call writes nothing. It must not be async (`BAD_REQUEST`) or return
   * null (`LEVEL_INVALID_VALUE`). The entry keeps its expiry, unless the options set a new one.
   * Hooks and `write` listeners see each call as a `put` in a transaction.
   *
   * Fails like `get` and `put`. A call that keeps losing to other clients goes on as a
   * `transaction`, so it can also fail with `TRANSACTION_CONFLICT`. `OUTCOME_UNKNOWN` is never
   * retried, and a repeat could apply the change twice. See `docs/reading-and-writing.md`.
   */
  update(key: KDefault, change: Updater<VDefault, VDefault>, options?: PlainUpdateOptions | null): Promise<VDefault>
  update(key: KDefault, change: Updater<VDefault>, options?: PlainUpdateOptions | null): Promise<VDefault | undefined>
  update<K = KDefault, V = VDefault>(
    key: K,
    change: Updater<V>,
    options: UpdateOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): Promise<V | undefined>
  update<K = KDefault, V = VDefault>(
    key: Fixed<K>,
    change: Updater<Fixed<V>, Fixed<V>>,
    options?: Typed<UpdateOptions<K, V>, K, V> | null,
  ): Promise<Fixed<V>>
  update<K = KDefault, V = VDefault>(
    key: Fixed<K>,
    change: Updater<Fixed<V>>,
    options?: Typed<UpdateOptions<K, V>, K, V> | null,
  ): Promise<Fixed<V> | undefined>

  /**
   * Adds the integer `by` (default 1) to a counter, and returns the sum. An absent key counts as 0.
   * The call takes effect once, and never conflicts with another. A counter is stored as decimal
   * text, and lies strictly between -2^52 and 2^52. Otherwise this fails with `NOT_AN_INTEGER`. It
   * fails with `BAD_REQUEST` unless the value encoding reads that text back, as `'json'` does.
   * With `min` or `max`, a sum beyond them fails with `OUT_OF_BOUNDS`.
   *
   * It runs no hooks and emits no `write` event. Inside a transaction it does both, like an
   * `AddOperation` of a batch, and it resolves to undefined because it reads nothing.
   */
  add<K = KDefault>(key: K, by: number | undefined, options: AddOptions<K> & KeyEncoded): Promise<number>
  add<K = KDefault>(key: Fixed<K>, by?: number, options?: Typed<AddOptions<K>, K, unknown> | null): Promise<number>

  /**
   * Makes an entry expire `ttl` milliseconds from now, and returns its new version. The value
   * stays, so watches report nothing. Fails with `KEY_NOT_FOUND` for an absent key, and with
   * `VALUE_TOO_LARGE` for a value above 4 KiB.
   *
   * It runs no hooks and emits no `write` event. Inside a transaction, it fails with
   * `LEVEL_NOT_SUPPORTED`.
   */
  touch<K = KDefault>(key: K, ttl: number, options: TouchOptions<K> & KeyEncoded): Promise<number>
  touch<K = KDefault>(key: Fixed<K>, ttl: number, options?: Typed<TouchOptions<K>, K, unknown> | null): Promise<number>

  /**
   * Starts a session, which keeps keys and locks alive until it closes or its process ends. It does
   * not keep the process alive. See `docs/coordination.md`. Inside a transaction, it throws
   * `LEVEL_NOT_SUPPORTED`.
   */
  session<K = KDefault, V = VDefault>(options?: SessionOptions<K, V> | null): Session<Fixed<K>, Fixed<V>>

  /**
   * Yields the holder of a lock, or undefined while it has none, and then each change. It waits
   * through outages. A slow reader skips to the present. It ends with `close()` or the database. It
   * fails with `LEVEL_DECODE_ERROR` if the holder's value does not fit the encoding.
   */
  observe<V = VDefault>(name: string, options: ObserveOptions<V> & ValueEncoded): Observer<V>
  observe<V = VDefault>(name: string, options?: Typed<ObserveOptions<V>, unknown, V> | null): Observer<Fixed<V>>

  /** Like `iterator`, but yields what `getEntry` returns, together with the key. */
  entries<K = KDefault, V = VDefault>(
    options: AbstractIteratorOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): EntryIterator<K, V>
  entries<K = KDefault, V = VDefault>(
    options?: Typed<AbstractIteratorOptions<K, V>, K, V> | null,
  ): EntryIterator<Fixed<K>, Fixed<V>>

  /**
   * Counts the keys that `keys` would return, at one snapshot. The nodes count them, so the keys do
   * not travel, but the time still grows with their number. In a cluster, the call goes on as long
   * as it makes progress.
   *
   * In a transaction, the count includes the transaction's own writes, and is a read of the span.
   */
  count<K = KDefault>(options: CountOptions<K> & KeyEncoded): Promise<number>
  count<K = KDefault>(options?: Typed<CountOptions<K>, K, unknown> | null): Promise<number>

  /**
   * Yields every change of the selected keys once, in version order. A transaction arrives as one
   * item. The watch waits through outages, and ends with `close()` or with the database. See
   * `docs/watch.md`.
   *
   * Without `initial`, it fails with `COMPACTED` if it falls behind the history, and with
   * `BAD_REQUEST` if `since` is newer than the database. It also fails with `LEVEL_ABORTED` or
   * `LEVEL_DECODE_ERROR`. Inside a transaction, it throws `LEVEL_NOT_SUPPORTED`.
   */
  watch<K = KDefault>(
    options: Typed<WatchOptions<K, unknown>, K, unknown> & { values: false },
  ): DatabaseWatch<Fixed<K>, undefined>
  watch<K = KDefault, V = VDefault>(
    options: WatchOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): DatabaseWatch<K, V>
  watch<K = KDefault, V = VDefault>(options?: Typed<WatchOptions<K, V>, K, V> | null): DatabaseWatch<Fixed<K>, Fixed<V>>

  /**
   * Loads the selected entries into a map that keeps itself current until it is closed. Rejects
   * with `OVERLOADED` if they exceed `maxBytes`, or with the errors of {@link watch}.
   */
  mirror<K = KDefault, V = VDefault>(
    options: MirrorOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): Promise<Mirror<K, V>>
  mirror<K = KDefault, V = VDefault>(
    options?: Typed<MirrorOptions<K, V>, K, V> | null,
  ): Promise<Mirror<Fixed<K>, Fixed<V>>>

  /**
   * Writes all operations atomically, also across ranges. Besides `put` and `del`, an operation may
   * be an `AddOperation` or a `CheckOperation`. The operations on one key apply in
   * order. Without arguments, this returns a chained batch.
   *
   * Fails with `VERSION_MISMATCH` if an `ifVersion` does not hold. Fails with `BATCH_TOO_LARGE`
   * above 500,000 operations or 40 MiB. A node without peers takes 1,000,000 operations or 128 MiB,
   * and nodes with little memory take less.
   */
  batch(): TypedChainedBatch<this, KDefault, VDefault>
  batch<K = KDefault, V = VDefault>(
    operations: Operation<K, V>[],
    options: AbstractBatchOptions<K, V> & Encoded<K, V, KDefault, VDefault>,
  ): Promise<void>
  batch<K = KDefault, V = VDefault, Given = Operation<K, V>>(
    operations: TypedOperation<Given, Fixed<K>, Fixed<V>>[],
    options?: Typed<AbstractBatchOptions<K, V>, K, V>,
  ): Promise<void>
}
