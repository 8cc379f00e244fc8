// `add` and `touch`. Unlike `update`, they leave it to the key's range to read and change the entry.
import type { Cancellation } from '@cordillera/base'
import type { ModifyStep } from '@cordillera/ranges'
import { noteWrite } from '../calls/self-conflict-detector.js'
import { checkCounterEncoding } from '../encodings/counter-encoding.js'
import { copyIfDeferred } from '../encodings/own-bytes.js'
import { type DatabaseHost, levelOf, storedKeyOf } from '../level/database-host.js'
import { type Level, reported, SCOPE, startWrite } from '../level/guarded-level.js'
import { captureOptions, checkOptions, OPTIONS } from '../options/call-options.js'
import type { Idempotent } from '../options/idempotency.js'
import { type AddOptions, parseWriteOptions, type TouchOptions } from '../options/write-options.js'
import { rejectWithCallerStack } from '../store/caller-stack.js'
import { afterOpening, withCancellation } from '../waiting.js'

/** Implements `touch`, and `add` outside a transaction. `stepOf` checks the arguments. */
export function modify(
  { db, span, calls, opened, syncIf }: DatabaseHost,
  method: 'add' | 'touch',
  key: unknown,
  options: TouchOptions<unknown> & Idempotent,
  stepOf: () => ModifyStep,
): Promise<number> {
  const send = async (step: ModifyStep, cancellation: Cancellation | undefined): Promise<number> => {
    const store = opened()
    const stored = storedKeyOf(db, span.start, key, options)
    const ifVersion = parseWriteOptions({ ifVersion: options.ifVersion })?.ifVersion
    if (db[SCOPE] === undefined) noteWrite(store.source, stored)
    const sent = calls.send([{ key: stored }], withCancellation(options, cancellation), (call, fence) =>
      store.modify(stored, step, { ifVersion, fence, idempotencyKey: options.idempotencyKey }, call),
    )
    try {
      return await syncIf(options.sync, sent)
    } catch (error) {
      return await rejectWithCallerStack(error)
    }
  }
  return reported(db, () => {
    options = captureOptions(`${method}()`, OPTIONS[method], options)
    const step = stepOf()
    // A new sublevel defers its other calls, and this one must not overtake them.
    const level = levelOf(db, options.sublevel)
    key = copyIfDeferred(level, key)
    if (method === 'add') checkCounterEncoding(level.valueEncoding())
    return startWrite(db, method, key, options.signal, (cancellation) =>
      afterOpening(level, () => send(step, cancellation)),
    )
  })
}

/** In a transaction, an `add` is a batch of one operation. */
export function addInTransaction<K>(
  tx: Level,
  key: K,
  by: number,
  options: AddOptions<K> | null | undefined,
): Promise<void> {
  return reported(tx, () => {
    const { sublevel, min, max, ...own } = checkOptions('add()', OPTIONS.add, options) ?? {}
    const add = { type: 'add', key, by, ...(min !== undefined && { min }), ...(max !== undefined && { max }) }
    return levelOf(tx, sublevel).batch([add], own)
  })
}
