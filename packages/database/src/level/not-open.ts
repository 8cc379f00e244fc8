import type { TransactionScope } from '../calls/transaction-scope.js'
import { LevelError } from '../level-error.js'
import { SCOPE } from './guarded-level.js'

/** Why the latest attempt to open a database failed. A sublevel has none of its own. */
export const OPEN_FAILURE = Symbol('open failure')

interface Openable {
  readonly status: string
  readonly parent?: Openable | null
  readonly [SCOPE]?: TransactionScope | undefined
  [OPEN_FAILURE]?: unknown
}

const TRANSACTION_ENDED = 'The transaction has ended. Its function must await all work that uses tx'

/** The members of `abstract-level` that can report a database that is not open. */
interface Inherited extends Openable {
  readonly hooks: { readonly postopen: { readonly noop: boolean; run(options: unknown): unknown } }
  open(options?: { readonly passive?: boolean }): Promise<void>
  get(key: unknown, options: unknown): Promise<unknown>
  getMany(keys: unknown, options: unknown): Promise<unknown>
  has(key: unknown, options: unknown): Promise<unknown>
  hasMany(keys: unknown, options: unknown): Promise<unknown>
  put(key: unknown, value: unknown, options: unknown): Promise<unknown>
  del(key: unknown, options: unknown): Promise<unknown>
  clear(options: unknown): Promise<unknown>
  deferAsync(run: () => Promise<unknown>): Promise<unknown>
  batch(...args: unknown[]): unknown
  getSync(key: unknown, options: unknown): unknown
  snapshot(options: unknown): unknown
}

/** The error for a call on a database or sublevel that is not open. It says why. */
export function notOpen(level: Openable): LevelError {
  if (level[SCOPE]?.hasEnded) return new LevelError('LEVEL_DATABASE_NOT_OPEN', TRANSACTION_ENDED)
  const cause = level.status === 'opening' ? undefined : failureOf(level)
  return new LevelError('LEVEL_DATABASE_NOT_OPEN', `Database is not open${hintFor(level, cause)}`, cause)
}

function hintFor({ status, parent }: Openable, cause: unknown): string {
  if (cause !== undefined) return `: ${(cause as Error).message ?? cause}`
  if (status === 'opening') return ' yet. This call cannot wait, so await open() first'
  return parent?.status === 'open' ? ': this sublevel stays closed until you call its own open()' : ''
}

function failureOf(level: Openable): unknown {
  return level.parent ? failureOf(level.parent) : level[OPEN_FAILURE]
}

/** While a database opens, `abstract-level` defers a call, and then makes it again. */
export function isShut({ status }: Openable): boolean {
  return status !== 'open' && status !== 'opening'
}

/**
 * Replaces the `LEVEL_DATABASE_NOT_OPEN` of `abstract-level`, which has no cause, with
 * {@link notOpen}. It is a mixin, because databases and sublevels have different base classes.
 */
// biome-ignore lint/suspicious/noExplicitAny: TypeScript requires this signature of a mixin.
export function withNotOpenErrors<Base extends new (...args: any[]) => object>(base: Base): Base {
  class NotOpenErrorMixin extends (base as unknown as new (...args: unknown[]) => Inherited) {
    override open(options?: { readonly passive?: boolean }): Promise<void> {
      if (!options?.passive) return notingHookFailure(this, () => super.open(options))
      const opening = super.open(options)
      // A derived promise would settle later, when a queued `close()` may have begun.
      opening.catch((error) => {
        const cause = failureOf(this)
        if (cause !== undefined) error.cause ??= cause
      })
      return opening
    }

    override get(key: unknown, options: unknown): Promise<unknown> {
      return isShut(this) ? Promise.reject(notOpen(this)) : super.get(key, options)
    }

    override getMany(keys: unknown, options: unknown): Promise<unknown> {
      return isShut(this) ? Promise.reject(notOpen(this)) : super.getMany(keys, options)
    }

    override has(key: unknown, options: unknown): Promise<unknown> {
      return isShut(this) ? Promise.reject(notOpen(this)) : super.has(key, options)
    }

    override hasMany(keys: unknown, options: unknown): Promise<unknown> {
      return isShut(this) ? Promise.reject(notOpen(this)) : super.hasMany(keys, options)
    }

    override put(key: unknown, value: unknown, options: unknown): Promise<unknown> {
      return isShut(this) ? Promise.reject(notOpen(this)) : super.put(key, value, options)
    }

    override del(key: unknown, options: unknown): Promise<unknown> {
      return isShut(this) ? Promise.reject(notOpen(this)) : super.del(key, options)
    }

    override clear(options: unknown): Promise<unknown> {
      return isShut(this) ? Promise.reject(notOpen(this)) : super.clear(options)
    }

    override batch(...args: unknown[]): unknown {
      if (args.length === 0) {
        requireOpen(this)
        return explainLateCalls(this, super.batch())
      }
      if (this.status === 'open') return super.batch(...args)
      // Unlike other deferred calls, a batch would not come through here again.
      const write = async () => (isShut(this) ? Promise.reject(notOpen(this)) : super.batch(...args))
      return this.status === 'opening' ? this.deferAsync(write) : write()
    }

    override getSync(key: unknown, options: unknown): unknown {
      requireOpen(this)
      return super.getSync(key, options)
    }

    override snapshot(options: unknown): unknown {
      requireOpen(this)
      return super.snapshot(options)
    }
  }
  return NotOpenErrorMixin as unknown as Base
}

function requireOpen(level: Openable): void {
  if (level.status !== 'open') throw notOpen(level)
}

/** The error for a read of a closed iterator. It says so if the database has failed to open. */
export function iteratorNotOpen(level: Openable): LevelError {
  if (level[SCOPE]?.hasEnded) return new LevelError('LEVEL_ITERATOR_NOT_OPEN', TRANSACTION_ENDED)
  if (isShut(level) && failureOf(level) !== undefined) return notOpen(level)
  return new LevelError('LEVEL_ITERATOR_NOT_OPEN', 'Iterator is not open: cannot read after close()')
}

/** After its transaction, a chained batch would only report that it is closed. */
function explainLateCalls<Batch>(level: Openable, batch: Batch): Batch {
  const scope = level[SCOPE]
  if (scope === undefined) return batch
  const methods = batch as Record<string, (...args: unknown[]) => unknown>
  for (const name of ['write', 'put', 'del', 'add', 'clear']) {
    const method = methods[name]!
    methods[name] = (...args) => {
      if (!scope.hasEnded) return method.apply(batch, args)
      const error = new LevelError('LEVEL_BATCH_NOT_OPEN', TRANSACTION_ENDED)
      if (name !== 'write') throw error
      return scope.track(Promise.reject(error))
    }
  }
  return batch
}

/**
 * A failed `postopen` hook fails the waiting calls before `open()` rejects, so it must be noted at
 * once. `open()` takes the hook's `run` before it first waits.
 */
function notingHookFailure(level: Inherited, open: () => Promise<void>): Promise<void> {
  const hook = level.hooks.postopen
  if (hook.noop || level.parent) return open()
  const { run } = hook
  hook.run = async (options) => {
    try {
      await run(options)
    } catch (error) {
      level[OPEN_FAILURE] = new LevelError('LEVEL_HOOK_ERROR', 'The postopen hook failed on open()', error)
      throw error
    }
  }
  const opening = open()
  hook.run = run
  return opening
}
