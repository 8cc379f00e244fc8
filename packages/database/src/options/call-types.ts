// biome-ignore-all lint/suspicious/noExplicitAny: `any` stands for a type that is not checked.
/**
 * The parts from which the signatures of calls are built. Most calls have two:
 *
 * 1. If the options name an encoding, the compiler infers that type from the arguments.
 * 2. Otherwise the types are those of the level, of the option `sublevel`, or of type arguments.
 *
 * The second one must come last, because the compiler reports why the last signature did not fit.
 * In the first one, `put` takes `V | VDefault`, so that a literal is not widened out of a union.
 */
import type { AbstractBatchOperation, AbstractDatabaseHooks, AbstractOpenOptions } from 'abstract-level'
import type { FirstParts, SublevelOf } from './read-options.js'
import type { AddOperation, CheckOperation } from './write-options.js'

/**
 * The type `T`. The compiler checks an argument against it, but does not infer `T` from the
 * argument. Unlike the built-in `NoInfer`, it leaves no trace in the type of a result.
 */
export type Fixed<T> = [T][T extends unknown ? 0 : never]

/** The options of a call whose types only the option `sublevel` can change. */
export type Typed<Options, K, V> = NoInfer<WithPartialBounds<Options, K>> & {
  readonly sublevel?: SublevelOf<K, V> | null | undefined
}

/**
 * Lets a bound be the first parts of a key, which the encoding `'tuple'` sorts before all keys that
 * start with them.
 */
type WithPartialBounds<Options, K> = {
  [Name in keyof Options]: Name extends 'gt' | 'gte' | 'lt' | 'lte' ? Options[Name] | FirstParts<K> : Options[Name]
}

/** Options that name a key encoding, which lets the call use another type of key. */
export interface KeyEncoded {
  readonly keyEncoding: string | object
}

/** Options that name a value encoding, which lets the call use another type of value. */
export interface ValueEncoded {
  readonly valueEncoding: string | object
}

/** Options that name at least one encoding, and one for each type that differs from its default. */
export type Encoded<K, V, KDefault, VDefault> = (KeyEncoded | ValueEncoded) &
  (KeyEncoded | Unchanged<K, KDefault>) &
  (ValueEncoded | Unchanged<V, VDefault>)

/**
 * Fits if `T` is a `Default`, or if the option `sublevel` supplies the type instead. A wider type
 * fits too, because the compiler infers an array from an argument that is meant as a tuple.
 */
type Unchanged<T, Default> = [T] extends [Default] ? unknown : [Default] extends [T] ? unknown : { sublevel: object }

/** An operation of a batch: a `put`, a `del`, an `add` or a `check`. */
export type Operation<K, V> = AbstractBatchOperation<any, K, V> | AddOperation<K> | CheckOperation<K>

/**
 * The hooks of `abstract-level`, whose `prewrite` may also add an `add`. `any` keeps databases and
 * sublevels assignable to the classes of `abstract-level`.
 */
export type Hooks = AbstractDatabaseHooks<
  any,
  AbstractOpenOptions,
  AbstractBatchOperation<any, any, any> | AddOperation<any>
>

/**
 * The operation that `Given` must be. It has the types of its own `sublevel`, or else `K` and `V`.
 * With its own `keyEncoding` or `valueEncoding`, it may have any key or value.
 */
export type TypedOperation<Given, K, V> = 0 extends 1 & Given
  ? Given // Only `any` takes this branch. The compiler also needs it to infer `Given`.
  : Given extends unknown
    ? Operation<KeyOf<Given, K>, ValueOf<Given, V>> & Pick<Given, keyof Given & ('sublevel' | `${string}Encoding`)>
    : never

/** The type of key that an operation of a batch takes. */
type KeyOf<Given, K> = Given extends KeyEncoded
  ? any
  : Given extends { sublevel: SublevelOf<infer Own, any> }
    ? Own
    : Declared<Given, 'key', K>

/** The type of value that an operation of a batch takes. */
type ValueOf<Given, V> = Given extends ValueEncoded
  ? any
  : Given extends { sublevel: SublevelOf<any, infer Own> }
    ? Own
    : Declared<Given, 'value', V>

/**
 * A type such as `BatchOperation` allows a sublevel without saying which, so it keeps the key or
 * value that it declares. Any other operation takes the `Default`.
 */
type Declared<Given, Name extends string, Default> = [NonNullable<Given[keyof Given & 'sublevel']>] extends [never]
  ? Default
  : Given extends { sublevel: unknown }
    ? Default
    : Given extends Record<Name, infer Own>
      ? Own
      : Default
